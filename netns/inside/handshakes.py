"""Opens 50 TLS connections per second to the local etcd, and sends one request on each.

Arguments: CA CLIENT STOP. Runs until the file STOP exists, then prints the number of connections
and the failures as JSON.
"""

import http.client
import json
import ssl
import sys
import time
from pathlib import Path

PAUSE_SECONDS = 1 / 50
LIMIT_SECONDS = 60  # Generous, because a slow response is not a refusal.

ca, client, stop = sys.argv[1:]
context = ssl.create_default_context(cafile=ca)
context.load_cert_chain(client)
made, failures = 0, []
begun = due = time.monotonic()
print("begun", flush=True)
while not Path(stop).exists():
    connection = http.client.HTTPSConnection("::1", 2379, timeout=LIMIT_SECONDS, context=context)
    try:
        connection.request("GET", "/version")
        status = connection.getresponse().status
        if status != http.client.OK:
            failures.append(f"status {status}")
    except (OSError, http.client.HTTPException) as error:
        failures.append(f"{type(error).__name__}: {error}")
    finally:
        connection.close()
    made += 1
    due = max(due + PAUSE_SECONDS, time.monotonic() - 1)
    time.sleep(max(0.0, due - time.monotonic()))
pace = made / (time.monotonic() - begun)
print(json.dumps({"made": made, "pace": round(pace, 1), "failures": failures}))
