"""What the stages of a call and its backend share: their interface, and the values that cross it.

Start at `training` and `evaluation`. Nothing here knows whether a call runs on this machine or on a network.
"""
