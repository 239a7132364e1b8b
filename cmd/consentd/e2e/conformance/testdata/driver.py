"""Makes the calls of paths_test.go with a Python client. The arguments are "threads" or "asyncio",
and a clientConfig. Each line of the input is a driverCall, and produces one driverResult line.
"""

import asyncio
import json
import os
import signal
import sys
from concurrent.futures import ThreadPoolExecutor

from consentd import AsyncConsentd, Consentd, ConsentdError


def connect(kind):
    config = json.loads(sys.argv[2])
    options = {
        "token_file": config.get("tokenFile"), "timeout": config["timeout"] / 1000,
        "write_timeout": config["writeTimeout"] / 1000,
    }
    fallbacks = [kind(config["fallback"], **options)] if config.get("fallback") else []
    return kind(config["url"], fallbacks=fallbacks, **options)


def start(client, call):
    subject, permission = call["subject"], call["permission"]
    is_consistent = call["fullyConsistent"]
    if call["action"] == "withdraw":
        return client.withdraw(subject, permission)
    if call["action"] == "filter":
        return client.filter(permission, [subject], fully_consistent=is_consistent)
    return client.check(
        subject, permission, signals=call.get("signals"), fully_consistent=is_consistent)


def outcome_of(call, result):
    if call["action"] == "vendors":
        return ",".join(map(str, sorted(result.allowed_vendors)))
    return ",".join(result) if isinstance(result, list) else getattr(result, "reason", "done")


def report(call, outcome):
    os.write(1, json.dumps({"id": call["id"], "outcome": outcome}).encode() + b"\n")


def run_in_thread(client, call):
    try:
        report(call, outcome_of(call, start(client, call)))
    except ConsentdError as error:
        report(call, f"error {error.reason}")
    except Exception as error:  # the thread pool would swallow the exception
        report(call, repr(error))


async def run_as_task(client, call):
    cancel_after = call.get("cancelAfter", 0) / 1000 or None
    try:
        answer = await asyncio.wait_for(start(client, call), cancel_after)
        report(call, outcome_of(call, answer))
    except ConsentdError as error:
        report(call, f"error {error.reason}")
    except asyncio.TimeoutError:
        report(call, "canceled")
    except Exception as error:  # the task group would hide the exception until the input ends
        report(call, repr(error))


async def serve_tasks():
    lines = asyncio.StreamReader(limit=1 << 20)
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with connect(AsyncConsentd) as client, asyncio.TaskGroup() as tasks:
        async for line in lines:
            tasks.create_task(run_as_task(client, json.loads(line)))


def serve_threads():
    with connect(Consentd) as client, ThreadPoolExecutor(1000) as threads:
        for line in sys.stdin:
            threads.submit(run_in_thread, client, json.loads(line))


signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # common in scripts that write to a pipe
if sys.argv[1] == "asyncio":
    asyncio.run(serve_tasks())
else:
    serve_threads()
