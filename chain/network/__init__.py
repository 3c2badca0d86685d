"""What nodes say to each other: messages, gossip, requests and their answers."""
