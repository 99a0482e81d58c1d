"""What the panels of all dashboards show: asked of a Prometheus for the time of a run. A query
that gives nothing is a fault, and so is one that gives nothing but zeros: what a sound cluster
never does is provoked in the run. What is excused stands in `ZERO`, with the reason."""

import json
import re
import time

from lab import ROOT, SCRAPE_S

# Long enough for two scrapes on a busy machine.
RATE_INTERVAL = "15s"
ZERO = {
    ("super-nodes", "Snapshots", "received"):
        "a log of some minutes is not compacted, so that the log itself is enough for a lost disk; "
        "the wrong index takes a snapshot, in a process that ends before it is scraped, as a rule",
}


def panels(stage):
    """Every panel with what its queries give: `(board, row, panel, [(legend, series)])`."""
    end = time.time()
    for file in sorted((ROOT / "deploy/dashboards").glob("*.json")):
        board = json.loads(file.read_text())
        row = ""
        for panel in board["panels"]:
            if panel["type"] == "row":
                row = panel["title"]
                continue
            answers = []
            for target in panel["targets"]:
                expr = target["expr"].replace("$__rate_interval", RATE_INTERVAL)
                expr = expr.replace("$__range", f"{end - stage.began:.0f}s")
                expr = re.sub(r"\$(namespace|cluster|pool|pod|site)\b", ".*", expr)
                series = stage.lab.ask("query_range", query=expr, start=stage.began, end=end,
                                       step=SCRAPE_S)["result"]
                answers.append((target, series))
            yield file.stem, board["title"], row, panel, answers


def judge(found):
    problems, asked = [], 0
    for stem, _, _, panel, answers in found:
        for target, series in answers:
            asked += 1
            where = f"{stem}: {panel['title']}: {target['legendFormat']}"
            values = [float(value) for one in series for _, value in one["values"]]
            moves = any(value not in (0.0,) and value == value for value in values)
            excused = ZERO.get((stem, panel["title"], target["legendFormat"]))
            if not values:
                problems.append(f"{where}: no data: {target['expr']}")
            elif not moves and not excused:
                problems.append(f"{where}: nothing but zero: {target['expr']}")
    return problems, asked


def rules(stage):
    """Rules that cannot be evaluated."""
    for group in stage.lab.ask("rules")["groups"]:
        for rule in group["rules"]:
            if rule["health"] != "ok":
                yield f"rule {rule['name']}: {rule.get('lastError')}"


def write_situations(stage, began, ends):
    """Names the periods of Prometheus' data that deploy/checks/preview draws."""
    periods = [{"name": name, "from": int(began), "to": int(end)} for name, end in ends.items()]
    (stage.lab.folder / "situations.json").write_text(json.dumps(periods))


def report(stage):
    """Faults of panels and rules."""
    found = list(panels(stage))
    problems, asked = judge(found)
    problems += rules(stage)
    write_situations(stage, stage.began, {"faults": time.time()})
    print(f"{asked} queries of {len(found)} panels asked")
    return problems
