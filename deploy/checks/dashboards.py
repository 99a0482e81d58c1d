#!/usr/bin/env python3
"""Holds every expression of the dashboards and rules to docs/metrics.md: dashboards.py DEPLOY
[SCRAPE...]. Each must parse (promtool says so), name metrics and labels that exist, and, where
scrapes of /metrics are given, name metrics and labels that one of them has; the operator's only
where one of them is an operator's. Every alert has its heading in docs/alerts.md."""

import json
import pathlib
import re
import subprocess
import sys
import tempfile

import yaml

ROOT = pathlib.Path(__file__).resolve().parent.parent.parent
ALERTS = "docs/alerts.md"
# What a scrape adds to every series.
SCRAPED = {"cluster", "pod", "instance", "job", "namespace", "pool"}
PROCESS = {
    "process_cpu_seconds_total", "process_max_fds", "process_open_fds",
    "process_resident_memory_bytes", "process_start_time_seconds", "process_threads",
    "process_virtual_memory_bytes",
}
OPERATOR = "shoal_operator_"
ROW = re.compile(r"^\| `(shoal_\w+)` \| (\w+) \| ([`\w ]*) *\|", re.M)
NAME = re.compile(r"(?<![\w:])(shoal[_:][\w:]+|process_\w+|ALERTS)\b")
GROUPED = re.compile(r"\b(?:by|on|without|ignoring|group_left|group_right)\s*\(([^)]*)\)")


def documented():
    """Every series with the labels that it has."""
    series = {name: set() for name in PROCESS}
    # What Prometheus itself says of its alerts.
    series["ALERTS"] = {"alertname", "alertstate", "severity"}
    for name, kind, said in ROW.findall((ROOT / "docs/metrics.md").read_text()):
        labels = set(re.findall(r"\w+", said))
        if kind == "histogram":
            series[f"{name}_bucket"] = labels | {"le"}
            series[f"{name}_sum"] = series[f"{name}_count"] = labels
        else:
            series[name] = labels
    return series


def rules(deploy):
    """Where each expression of alerts.yaml stands, and the names that are recorded."""
    text = (deploy / "alerts.yaml").read_text()
    found, recorded, alerts = [], {}, []
    for group in yaml.safe_load(text)["groups"]:
        for rule in group["rules"]:
            name = rule.get("record") or rule["alert"]
            found.append((f"alerts.yaml: {name}", rule["expr"]))
            if "record" in rule:
                grouped = GROUPED.findall(rule["expr"])
                recorded[name] = {label.strip() for part in grouped for label in part.split(",")}
            else:
                alerts.append((name, rule))
    return found, recorded, alerts


def panels(deploy):
    """Where each expression of a dashboard stands, with Grafana's variables filled in."""
    for file in sorted((deploy / "dashboards").glob("*.json")):
        board = json.loads(file.read_text())
        for panel in board["panels"]:
            for target in panel.get("targets", []):
                expr = re.sub(r"\$__(rate_interval|range)", "5m", target["expr"])
                yield f"{file.name}: {panel['title']}", re.sub(r"\$\w+", ".*", expr)
            if panel["type"] != "row" and not panel.get("targets"):
                yield f"{file.name}: {panel['title']}", ""


def hidden_gaps(deploy):
    """Panels that would show a value although no member is scraped."""
    for file in sorted((deploy / "dashboards").glob("*.json")):
        for panel in json.loads(file.read_text())["panels"]:
            for target in panel.get("targets", []):
                where = f"{file.name}: {panel['title']}"
                if "vector(" in target["expr"]:
                    yield f"{where}: vector() hides missing data; use `or 0 * count(...)`"
                if panel["type"] == "stat" and not target.get("instant"):
                    yield f"{where}: a range query shows an outdated value; make it instant"


def problems_of(where, expr, series, scraped):
    names = NAME.findall(expr)
    if not names:
        yield f"{where}: no metric is named"
    known = set(SCRAPED)
    for name in names:
        if name not in series:
            yield f"{where}: {name} is not in docs/metrics.md, nor recorded"
            continue
        known |= series[name]
        if scraped and name.startswith(("shoal_", "process_")) and name not in scraped:
            if not name.startswith(OPERATOR) or any(own.startswith(OPERATOR) for own in scraped):
                yield f"{where}: {name} is in no scrape"
    for match in re.finditer(NAME.pattern + r"\{([^}]*)\}", expr):
        name, inner = match.groups()
        for label in re.findall(r"(\w+)\s*(?:=~|!~|!=|=)", inner):
            if label not in SCRAPED | series.get(name, set()):
                yield f"{where}: {name} has no label {label}"
    for part in GROUPED.findall(expr):
        for label in filter(None, (label.strip() for label in part.split(","))):
            if label not in known:
                yield f"{where}: no metric of it has the label {label}"


def read(scrapes):
    """Every series of the scrapes with its labels."""
    series = {}
    for path in scrapes:
        text = pathlib.Path(path).read_text()
        for name, labels in re.findall(r"^(\w+)(?:\{(.*)\})? ", text, re.M):
            series.setdefault(name, set()).update(re.findall(r'(\w+)="', labels))
    return series


def parse(expressions):
    """promtool reads them as the rules of one group."""
    listed = [{"record": f"a{i}", "expr": expr} for i, (_, expr) in enumerate(expressions)]
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        json.dump({"groups": [{"name": "all", "rules": listed}]}, file)
        file.flush()
        said = subprocess.run(["promtool", "check", "rules", file.name], capture_output=True,
                              text=True, check=False)
    if said.returncode:
        yield f"promtool: {said.stdout}{said.stderr}"


def runbooks(alerts):
    """Each alert has its heading, which says how urgent it is. Only the chart adds links, from the base
    URL that its user sets."""
    text = (ROOT / ALERTS).read_text()
    told = dict(re.findall(r"^### (Shoal\w+)\n\n(\w+)\.", text, re.M))
    for name, rule in alerts:
        if "runbook_url" in rule["annotations"]:
            yield f"alerts.yaml: {name}: remove its runbook_url, which the chart adds"
        severity = rule["labels"]["severity"].capitalize()
        if told.pop(name, None) != severity:
            yield f"{ALERTS}: needs a heading `### {name}`, and a text that begins with `{severity}.`"
    for name in told:
        yield f"{ALERTS}: {name}: there is no such alert"


def fired(deploy, alerts):
    """Each alert is fired by a table and by a fault that is put in, or the reason why not stands
    there."""
    tables = (deploy / "alerts-test.yaml").read_text()
    faults = (ROOT / "deploy/checks/live/faults.py").read_text()
    for name, _ in alerts:
        if f"- alertname: {name}\n" not in tables:
            yield f"alerts-test.yaml: {name} is not made to fire"
        if f'"{name}"' not in faults:
            yield f"checks/live/faults.py: no fault is to fire {name}"


def main():
    deploy = pathlib.Path(sys.argv[1])
    scraped = read(sys.argv[2:])
    found, recorded, alerts = rules(deploy)
    # What is there goes before what is written of it.
    series = documented() | scraped | recorded
    expressions = found + list(panels(deploy))
    problems = [p for where, expr in expressions for p in problems_of(where, expr, series, scraped)]
    problems += parse(expressions)
    problems += hidden_gaps(deploy)
    problems += runbooks(alerts)
    problems += fired(deploy, alerts)
    print("\n".join(problems) or f"{len(expressions)} expressions, {len(alerts)} alerts")
    sys.exit(1 if problems else 0)


if __name__ == "__main__":
    main()
