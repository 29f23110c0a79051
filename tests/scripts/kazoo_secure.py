"""Connects with the options in a JSON object, and prints the identities that `auth` stands for in an ACL."""

import json
import sys

from kazoo.client import KazooClient
from kazoo.exceptions import InvalidACLError
from kazoo.security import make_acl

client = KazooClient(hosts=sys.argv[1], **json.loads(sys.argv[2]))
client.start(timeout=30)
try:
    path = client.create("/kazoo", acl=[make_acl("auth", "", all=True)], ephemeral=True)
    for entry in client.get_acls(path)[0]:
        print(f"{entry.id.scheme}: {entry.id.id}")
except InvalidACLError:
    print("anonymous")
client.stop()
