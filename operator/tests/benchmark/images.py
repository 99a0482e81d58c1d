"""Pods with many different images, and the chart's roles that let the operator pin them."""

import asyncio
import subprocess

from api import CONNECTIONS
from lab import ROOT

APPS = "apps"
PODS_PER_IMAGE = 5


def render_roles():
    tools = subprocess.check_output([ROOT / "operator/tests/control-plane/tools.sh"], text=True).strip()
    templates = [f"--show-only=templates/operator/{name}.yaml" for name in ("roles", "pin-roles")]
    return subprocess.check_output(
        [f"{tools}/helm", "template", "shoal", ROOT / "deploy/helm/shoal", "--namespace=shoal-system",
         "--kube-version=1.35.0", f"--set=operator.pinNamespaces={{{APPS}}}", *templates], text=True)


async def create_pods(api, images):
    """Creates pods that are never scheduled."""
    async def create_share(first):
        for number in range(first, images * PODS_PER_IMAGE, CONNECTIONS):
            image = f"registry.example.com/team/application-{number % images}:1"
            spec = {"containers": [{"name": "application", "image": image}]}
            await api.send("POST", f"{path}/pods", {"metadata": {"name": f"pod-{number}"}, "spec": spec})

    path = f"/api/v1/namespaces/{APPS}"
    await api.send("POST", f"{path}/serviceaccounts", {"metadata": {"name": "default"}})
    await asyncio.gather(*(create_share(first) for first in range(CONNECTIONS)))
