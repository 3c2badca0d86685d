"""The node's database: its layout, views of the state, archives and offline maintenance."""
