"""The program that downloads Kafka's jars into `$M2_REPO` concurrently, and prints the path of each.

Finding the jars of a version takes about 200 requests in sequence, so `kafka-VERSION.txt` lists those of the default
version. To write that list for another version, save the lines that `resolve` returns.
"""

from __future__ import annotations

import os
import sys
import zipfile
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import requests
from jgo.maven import MavenContext
from requests.adapters import HTTPAdapter

MAVEN_CENTRAL = "https://repo.maven.apache.org/maven2"
CONCURRENT_DOWNLOADS = 8
CHUNK_BYTES = 1 << 16
SILENCE_S = 60.0
RETRIES = 3


def resolve(repository: Path, version: str) -> list[str]:
    """Return the Maven coordinates of the broker, a logger and all their dependencies."""
    maven = MavenContext(repo_cache=repository)
    roots = f"org.apache.kafka:kafka_2.13:{version}", "org.slf4j:slf4j-simple:1.7.36"
    direct, indirect = maven.resolver.resolve([maven.create_dependency(root) for root in roots])
    return sorted(f"{jar.groupId}:{jar.artifactId}:{jar.version}" for jar in [*direct, *indirect] if jar.type == "jar")


def download(session: requests.Session, repository: Path, coordinates: str) -> Path:
    """Return the path of a jar, and download it unless the repository has a complete copy."""
    group, name, version = coordinates.split(":")
    path = f"{group.replace('.', '/')}/{name}/{version}/{name}-{version}.jar"
    jar = repository / path
    if not zipfile.is_zipfile(jar):  # an interrupted download leaves a truncated file
        jar.parent.mkdir(parents=True, exist_ok=True)
        with session.get(f"{MAVEN_CENTRAL}/{path}", stream=True, timeout=SILENCE_S) as response, jar.open("wb") as file:
            response.raise_for_status()
            file.writelines(response.iter_content(CHUNK_BYTES))
    return jar


def main(version: str) -> None:
    repository = Path(os.environ["M2_REPO"])
    listed = Path(__file__).with_name(f"kafka-{version}.txt")
    jars = listed.read_text(encoding="utf-8").split() if listed.exists() else resolve(repository, version)
    # jgo can download too, but opens two TLS connections for each file.
    with requests.Session() as session, ThreadPoolExecutor(CONCURRENT_DOWNLOADS, "download") as pool:
        session.mount(MAVEN_CENTRAL, HTTPAdapter(max_retries=RETRIES))
        print(*pool.map(partial(download, session, repository), jars), sep="\n")


if __name__ == "__main__":
    main(sys.argv[1])
