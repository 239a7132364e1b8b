"""Starts a server for tests, prints its URL, and stops it."""

import json
import subprocess

COMMAND: list[str] = ["consentd", "serve", "--dev", "-o", "json"]

with subprocess.Popen(COMMAND, stdout=subprocess.PIPE) as server:
    try:
        # The server prints its addresses on one line as soon as it is ready.
        assert server.stdout
        url: str = "http://" + json.loads(server.stdout.readline())["http_listen"]

        print(url)  # Run your tests here.
    finally:
        server.terminate()
