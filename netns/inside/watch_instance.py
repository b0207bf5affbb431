"""Prints the time of each change of an instance's health, as this machine sees it.

Arguments: `keel` and the instance's address, or `consul` and the name of its node. Consul's local
server answers from its own copy, so it needs no leader to answer.
"""

import json
import sys
import time
from pathlib import Path
from urllib.request import urlopen

KIND, INSTANCE = sys.argv[1:]
URL = "http://127.0.0.1:8500/v1/health/service/shop?passing&stale"


def is_healthy() -> bool:
    if KIND == "keel":
        return f"\n{INSTANCE}  shop.service.keel" in Path("/etc/hosts").read_text()
    with urlopen(URL) as answer:
        return any(entry["Node"]["Node"] == INSTANCE for entry in json.load(answer))


last = None
while True:
    if (healthy := is_healthy()) != last:
        last = healthy
        print(time.time(), int(healthy), flush=True)
    time.sleep(0.02)
