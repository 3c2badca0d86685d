"""A node's external API: the typed method table, JSON-RPC 2.0 over HTTP and WebSocket, and the blob endpoints."""
