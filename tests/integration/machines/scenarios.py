"""The scenarios of `test_machines.py`. Usage, in private namespaces: `python -m ...scenarios NAME FOLDER`."""

import asyncio
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from quorate import AsyncClient, Client
from quorate.cluster.local.node_command import QUORATE
from tests.integration.machines.machines import VOTERS, Machines, api
from tests.waiting import WITHIN_S, until

# Shorter than the timeout of a search, and than the time for which gRPC keeps a dead connection or an old address.
TIMEOUT_S = 14.0


def command(*words):
    done = subprocess.run([*QUORATE, *words], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


async def submit_awaited(addresses):
    async with AsyncClient(addresses, timeout_s=TIMEOUT_S) as client:
        return await (await client.submit("echo", "awaited")).result(WITHIN_S)


def the_leaders_machine_dies(machines):
    with Client(api(*VOTERS)) as client:
        dead = until(lambda: next((view.name for view in client.nodes() if view.is_leader), None))
    addresses = api(*sorted(VOTERS, key=lambda name: name != dead))
    submitting, searching = Client(addresses, timeout_s=TIMEOUT_S), Client(addresses, timeout_s=TIMEOUT_S)
    first = submitting.submit("echo", "first")
    assert searching.result(first.key, WITHIN_S) == "first"

    machines.cut_power(dead)
    with ThreadPoolExecutor() as pool, Client(addresses, timeout_s=TIMEOUT_S) as new:
        dependent = pool.submit(submitting.options(after=first).submit, "echo", "dependent")
        explanation = pool.submit(searching.explain, first.key)
        assert new.submit("echo", "new").result(WITHIN_S) == "new"
        assert dependent.result().result(WITHIN_S) == "dependent"
        assert explanation.result().key == first.key
    assert asyncio.run(submit_awaited(addresses)) == "awaited"
    assert command("submit", "echo", "--args", "[1]", "--api", addresses)[0] == 0
    status, text = command("status", "--api", addresses)
    assert (status, f"{dead}:7001 " in text) == (1, True), text

    machines.start(dead)
    machines.await_ready(*VOTERS)
    until(lambda: len(submitting.nodes()) == len(VOTERS), "the old client finds the new machine")


def nodes_move_to_new_addresses(machines):
    client, stopping = Client(api(*VOTERS), timeout_s=TIMEOUT_S), threading.Event()

    def keep_submitting():
        keys = []
        while not stopping.wait(0.2):
            keys.append(client.submit("echo", 0).key)
        return keys

    with ThreadPoolExecutor() as pool:
        submitted = pool.submit(keep_submitting)
        try:
            for name in VOTERS:
                machines.stop(name)
                machines.start(name)
                machines.await_ready(*VOTERS)
        finally:
            stopping.set()
        client.wait(submitted.result(), WITHIN_S)

    # A further node with the same arguments does not vote.
    machines.start("n4.test")
    machines.await_ready("n4.test")
    with Client(api("n4.test")) as stray:
        assert [member.node for member in stray.members() if not member.without_vote] == [f"{n}:7000" for n in VOTERS]
    assert "joined_as_non_voter" in machines.log("n4.test")

    # An error names the certificate, and handlers reach their node while DNS has only old addresses.
    machines.dns["alias.test"] = machines.dns[VOTERS[0]]
    assert "certificate is not valid for 'alias.test'" in command("status", "--api", api("alias.test"))[1]
    until(lambda: len(client.nodes()) == len(VOTERS), "the client is connected to all nodes")
    machines.dns.update(dict.fromkeys(machines.dns, "10.99.0.9"))
    assert client.result(client.submit("submit_another").result(WITHIN_S), WITHIN_S) == 1


if __name__ == "__main__":
    site = Machines(Path(sys.argv[2]))
    for voter in VOTERS:
        site.start(voter)
    site.await_ready(*VOTERS)
    globals()[sys.argv[1]](site)
