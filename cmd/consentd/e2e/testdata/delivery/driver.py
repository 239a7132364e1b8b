import asyncio
import inspect
import sys
from typing import Any

import consentd


async def settle(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


async def main(client_class: str, url: str) -> None:
    client = getattr(consentd, client_class)(url, token_file="token", timeout=60)
    for line in sys.stdin:
        call, *args = line.rstrip("\n").split("\t")
        done: list[int] = []
        if call == "allowed":
            await settle(client.allowed(*args))
        elif call == "withdraw":
            try:
                await settle(client.record(
                    args[0], "withdrawn", args[1], evidence={"method": "app", "source": args[2]}))
            except consentd.ConsentdError as error:
                print(error, file=sys.stderr, flush=True)
        elif call == "compare":
            client.compare(*args, True)
        else:
            rows = zip(map(int, args[::4]), args[1::4], args[2::4], map(int, args[3::4]))
            done = await settle(client.deliver_forms(rows))
        print(*done, flush=True)


asyncio.run(main(*sys.argv[1:]))
