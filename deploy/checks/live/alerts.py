#!/usr/bin/env python3
"""Makes every alert of deploy/alerts.yaml fire by its fault, in real clusters that a real
Prometheus scrapes, and wants it to clear once the fault is over: alerts.py FOLDER [FAULT...].
Prints a table; what it leaves in FOLDER is for looking at. rules.py says how time is made
short."""

import pathlib
import signal
import sys
import threading
import time
import traceback

import faults
from lab import Trouble
from panels import report
from stage import Stage, Watch


class Row:
    def __init__(self, alert, fault):
        self.alert, self.fault = alert, fault
        self.fired = self.cleared = self.over = None
        self.also = set()


class Run:
    def __init__(self, stage, only):
        self.stage, self.watch, self.only = stage, Watch(stage), only
        self.rows, self.problems = [], []

    def one(self, fault, names, words):
        """Puts a fault in, waits for its alerts, and takes it back."""
        # That fault exists from the cluster's start, so its alert may be firing already.
        if fault is not faults.too_few_nodes:
            for name in names:
                self.watch.clears(name, time.monotonic())
        entered = time.monotonic()
        print(f"      {words}", flush=True)
        rows = [Row(name, words) for name in names]
        self.rows += rows
        with fault(self.stage):
            for row in rows:
                row.fired = self.watch.fires(row.alert, entered) - entered
        over = time.monotonic()
        for row in rows:
            row.over = over
            row.also = self.watch.since(entered) - {row.alert}
            print(f"fired {row.alert} after {row.fired:.0f} s", flush=True)

    def all(self, listed):
        for fault, names, words in listed:
            if self.only and fault.__name__ not in self.only:
                continue
            try:
                self.one(fault, names, words)
            except Exception as error:  # The others are still wanted.
                self.problems.append(f"{fault.__name__}: {error}")
                print(f"FAULT {fault.__name__}: {error}", flush=True)
                if not isinstance(error, Trouble):
                    traceback.print_exc()
                if listed is faults.NODES:
                    self.stage.demo.heal()

    def end(self):
        for row in self.rows:
            if row.over is not None:
                try:
                    row.cleared = self.watch.clears(row.alert, row.over) - row.over
                except Trouble as error:
                    self.problems.append(str(error))
        self.watch.over.set()

    def table(self):
        lines = ["| alert | fault | fired after | cleared after | fired beside it |",
                 "|---|---|---|---|---|"]
        told = lambda seconds: "never" if seconds is None else f"{seconds:.0f} s"
        for row in sorted(self.rows, key=lambda row: self.stage.alerts.index(row.alert)):
            lines.append(f"| {row.alert} | {row.fault} | {told(row.fired)} | {told(row.cleared)} | "
                         f"{', '.join(sorted(row.also)) or '-'} |")
        for alert, why in faults.BY_TABLE.items():
            lines.append(f"| {alert} | none: {why} | by promtool | | |")
        return "\n".join(lines)


def main():
    folder, only = pathlib.Path(sys.argv[1]).resolve(), set(sys.argv[2:])
    known = [f.__name__ for f, _, _ in
             faults.NODES + faults.TIER + faults.OPERATOR + faults.OPERATOR_LATE]
    if only - set(known):
        sys.exit(f"no such fault: {', '.join(only - set(known))}; there are {', '.join(known)}")
    folder.mkdir(parents=True)
    # Whoever ends this ends what it started, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    stage = Stage(folder)
    operators = [f.__name__ for f, _, _ in faults.OPERATOR + faults.OPERATOR_LATE]
    try:
        stage.start(not only or bool(only & set(operators)))
        run = Run(stage, only)
        threads = [threading.Thread(target=run.all, args=(listed,), daemon=True) for listed in
                   (faults.NODES, faults.TIER, faults.OPERATOR + faults.OPERATOR_LATE)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        run.end()
        if not only:
            fired = {row.alert for row in run.rows if row.fired is not None}
            for alert in stage.alerts:
                if alert not in fired and alert not in faults.BY_TABLE:
                    run.problems.append(f"{alert} was not made to fire")
            run.problems += report(stage)
        table = run.table()
        (folder / "alerts.md").write_text(table + "\n")
        print(table)
        print(f"{time.time() - stage.began:.0f} s in all")
        print("\n".join(f"FAULT {problem}" for problem in run.problems))
        sys.exit(1 if run.problems else 0)
    finally:
        stage.lab.end()


if __name__ == "__main__":
    main()
