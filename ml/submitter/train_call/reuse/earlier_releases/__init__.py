"""Recognising the calls that earlier releases have paid for, so that they are not paid again."""
