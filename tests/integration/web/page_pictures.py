"""Takes the README's screenshot of the web UI (`make pictures`), after a few minutes of load on three nodes."""

from __future__ import annotations

import math
import random
import sys
import tempfile
import time
from pathlib import Path

from quorate.cluster.local.dev_broker import DevBroker
from tests.clusters import Clusters
from tests.integration.web.page_browser import Shop, chromium

WORK_S = 240.0
TURN_S = 0.5


def main(folder: Path) -> None:
    with tempfile.TemporaryDirectory() as place:
        broker = DevBroker(Path(place) / "broker")
        try:
            with Clusters(Path(place), broker.start()) as clusters:
                shop = Shop(clusters)
                _work(shop)
                _take(shop, folder / "page.png")
        finally:
            broker.stop()


def _take(shop: Shop, path: Path) -> None:
    with chromium() as browser:
        page = browser.new_page(viewport={"width": 1180, "height": 640}, device_scale_factor=1.5)
        page.goto(shop.pages["node1"])
        page.get_by_text("Round-trip times").wait_for()
        page.wait_for_timeout(3000)
        page.screenshot(path=path)


def _work(shop: Shop) -> None:
    """Submit a load that rises and falls."""
    rng, began = random.Random(7), time.monotonic()
    while (elapsed_s := time.monotonic() - began) < WORK_S:
        wave = 1.2 + math.sin(elapsed_s / WORK_S * 9)
        shop.client.submit_many("resize", [(f"{rng.randrange(10**6)}.jpg",) for _ in range(int(40 * wave))])
        if rng.random() < 0.3:
            shop.client.submit_many("import_orders", [("monday.csv",)] * rng.randrange(1, 4))
        time.sleep(TURN_S)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
