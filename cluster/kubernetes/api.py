"""The four requests that the updater sends to the Kubernetes API, with the service account of its pod."""

from __future__ import annotations

import json
import os
import ssl
from collections.abc import Mapping
from contextlib import closing
from datetime import datetime
from email.utils import parsedate_to_datetime
from http.client import HTTPException, HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from quorate.cluster.kubernetes.rollout import Pod
from quorate.cluster.values.errors import SettingsError, Unavailable

SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
REQUEST_S = 10.0


class StatefulSet:
    """A StatefulSet in this pod's namespace. A failed request raises `Unavailable`.

    Raises:
        SettingsError: This process is not in a pod with a service account token.
    """

    def __init__(self, name: str) -> None:
        try:
            self._host = os.environ["KUBERNETES_SERVICE_HOST"]
            self._port = int(os.environ["KUBERNETES_SERVICE_PORT"])
            namespace = (SERVICE_ACCOUNT / "namespace").read_text().strip()
        except (KeyError, OSError, ValueError):
            raise SettingsError("this command must run in a Kubernetes pod that has a service account token") from None
        self._path = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{quote(name, safe='')}"
        self._pods_path = f"/api/v1/namespaces/{namespace}/pods"

    def read(self) -> tuple[list[Pod], int]:
        """Return the pods in the order of their numbers, and how many there should be."""
        found, _ = self._request("GET", self._path)
        if found["status"].get("observedGeneration") != found["metadata"]["generation"]:
            raise Unavailable("Kubernetes has not processed the last change of the StatefulSet yet")
        selector = ",".join(f"{name}={value}" for name, value in found["spec"]["selector"]["matchLabels"].items())
        listed, now = self._request("GET", f"{self._pods_path}?{urlencode({'labelSelector': selector})}")
        pods = [
            _pod(item, found["status"]["updateRevision"], now)
            for item in listed["items"]
            if any(owner["uid"] == found["metadata"]["uid"] for owner in item["metadata"].get("ownerReferences", ()))
        ]
        return sorted(pods, key=lambda pod: (len(pod.name), pod.name)), found["spec"]["replicas"]

    def replace(self, pod: Pod) -> None:
        """Remove this pod, but not a successor with the same name.

        A ready pod is evicted, so that the disruption budget also guards against a concurrent drain or second updater.
        An unready one is deleted, because the budget refuses every eviction while several pods are unready.
        """
        path, options = f"{self._pods_path}/{pod.name}", {"preconditions": {"uid": pod.uid}}
        if pod.is_ready:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
            self._request("POST", f"{path}/eviction", eviction | {"deleteOptions": options})
        else:
            self._request("DELETE", path, options)

    def _request(self, method: str, path: str, body: object = None) -> tuple[Any, datetime]:
        """Return the response's JSON and the time on the server's clock."""
        try:
            # Kubernetes rotates these files, so they are read for each request.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(SERVICE_ACCOUNT / "ca.crt")
            token = (SERVICE_ACCOUNT / "token").read_text().strip()
            headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
            with closing(HTTPSConnection(self._host, self._port, timeout=REQUEST_S, context=context)) as connection:
                connection.request(method, path, None if body is None else json.dumps(body), headers)
                response = connection.getresponse()
                answer = json.load(response)
            if response.status >= 300:
                raise Unavailable(f"Kubernetes refused {method} {path}: {answer.get('message', response.reason)}")
            return answer, parsedate_to_datetime(response.getheader("Date", ""))
        except (OSError, HTTPException, ValueError) as error:
            raise Unavailable(f"Kubernetes did not answer {method} {path}: {error}") from None


def _pod(item: Mapping[str, Any], revision: str, now: datetime) -> Pod:
    def age_s(time: str) -> float:
        return (now - datetime.fromisoformat(time)).total_seconds()

    metadata, status = item["metadata"], item["status"]
    ready: Mapping[str, str] = next((one for one in status.get("conditions", ()) if one["type"] == "Ready"), {})
    starts = [one["state"].get("running", {}).get("startedAt") for one in status.get("containerStatuses", ())]
    return Pod(
        name=metadata["name"],
        uid=metadata["uid"],
        is_outdated=metadata["labels"].get("controller-revision-hash") != revision,
        is_ready=ready.get("status") == "True",
        is_terminating="deletionTimestamp" in metadata,
        unchanged_s=age_s(ready.get("lastTransitionTime") or metadata["creationTimestamp"]),
        running_s=min(map(age_s, starts)) if starts and all(starts) else 0.0,
    )
