#!/usr/bin/env python3
"""Checks what the chart makes of its value `mirror`: mirror_values.py HELM CHART."""

import json
import pathlib
import re
import subprocess
import sys
from typing import Any

import tomllib
import yaml

PRESETS = pathlib.Path(__file__).parents[2] / "cache-node/http/src/config/presets.toml"
HELM, CHART = sys.argv[1], pathlib.Path(sys.argv[2])


def render(values: dict[str, Any]) -> dict[str, Any]:
    """The chart's objects by KIND/NAME."""
    command = [HELM, "template", "a", str(CHART), "--kube-version", "1.35.0", "--values", "-"]
    done = subprocess.run(command, input=json.dumps(values), stdout=subprocess.PIPE, text=True, check=True)
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in yaml.safe_load_all(done.stdout) if it}


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        sys.exit(f"{what}: expected {wanted}, found {found}")


def check_one_value_equals_the_long_form() -> None:
    usual = [it for it in tomllib.loads(PRESETS.read_text())["registry"]["registries"] if "*" not in it]
    others = {"networkPolicy": {"enabled": True}, "monitoring": {"podMonitor": {"enabled": True}}}
    pool = {
        "perMachine": True,
        "registryMirror": {"hostsDir": "/etc/cri/conf.d/hosts", "registries": usual},
        "pod": {"tolerations": [{"operator": "Exists"}], "priorityClassName": "system-node-critical"},
    }
    site = {"preset": "registry", "hosts": ["127.0.0.1"], "registries": ["..."]}
    long = render({**others, "cluster": {"enabled": True}, "pools": {"mirror": pool}, "sites": {"mirror": site}})
    short = render({**others, "mirror": {"distribution": "talos"}})
    for name in long.keys() | short.keys():
        expect(name, short.get(name), long.get(name))


def check_own_values_have_precedence() -> None:
    registries = ["Own.test=http://own.test:5000", "ghcr.io", "..."]
    found = render({
        "mirror": {"distribution": "openshift", "registries": registries, "fallback": "WhenUnready"},
        "pools": {"web": {"replicas": 3},
                  "mirror": {"registryMirror": {"port": 81}, "pod": {"tolerations": []}}},
        "sites": {"mirror": {"hosts": ["*"]}},
    })
    pool, site = found["CachePool/mirror"]["spec"], found["CacheSite/mirror"]["spec"]
    names = pool["registryMirror"].pop("registries")
    expect("the pool's registries", names[:4], ["own.test", "ghcr.io", "docker.io", "quay.io"])
    expect("registryMirror", pool["registryMirror"], {"runtime": "CRI-O", "port": 81, "fallback": "WhenUnready"})
    expect("tolerations", pool["pod"]["tolerations"], [])
    expect("the site", (site["preset"], site["hosts"], site["registries"]), ("registry", ["*"], registries))
    expect("the other pool", found["CachePool/web"]["spec"]["replicas"], 3)


def check_schema_lists_every_distribution() -> None:
    known = re.findall(r"^([a-z0-9-]+): \{", (CHART / "templates/_mirror.tpl").read_text(), re.MULTILINE)
    schema = json.loads((CHART / "values.schema.json").read_text())
    expect("distributions", schema["properties"]["mirror"]["properties"]["distribution"]["enum"], ["", *known])


check_one_value_equals_the_long_form()
check_own_values_have_precedence()
check_schema_lists_every_distribution()
