"""Starts a server for tests, prints its URL, and stops it. Usage: start_server.py [POLICY]"""

import json
import subprocess
import sys

COMMAND: list[str] = ["consentd", "serve", "--dev", "-o", "json"]
POLICY: list[str] = ["--policy", *sys.argv[1:]] if sys.argv[1:] else []

with subprocess.Popen(COMMAND + POLICY, stdout=subprocess.PIPE) as server:
    try:
        # The server prints its addresses on one line as soon as it is ready.
        assert server.stdout
        ready: bytes = server.stdout.readline() or sys.exit("consentd failed to start")
        url: str = "http://" + json.loads(ready)["http_listen"]

        print(url)  # Run your tests here.
    finally:
        server.terminate()
