"""RPC transports and endpoints: HTTP, WebSocket, blobs, health and metrics."""
