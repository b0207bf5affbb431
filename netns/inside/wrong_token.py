"""Reads a token and prints it with a wrong secret."""

from msgspec import structs

from keel.mesh.invite.token import encode_token, parse_token
from keel.values.types import Secret

token = parse_token(input())
print(encode_token(structs.replace(token, secret=Secret(bytes(32)))))
