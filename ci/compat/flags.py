#!/usr/bin/env python3
"""Lists each command with its flags, from --help: flags.py PROGRAM...; with --missing FILE, only what FILE has and the programs lack."""
import re
import subprocess
import sys

def help_of(words):
    run = subprocess.run([*words, "--help"], capture_output=True, text=True)
    return run.stdout if run.returncode == 0 else ""

def walk(words, name):
    text = help_of(words)
    part = re.search(r"^Commands:\n((?:  .*\n|\n)*)", text, re.M)
    for flag in sorted(set(re.findall(r"^\s+(?:-\w, )?(--[a-z][a-z0-9-]*)", text, re.M))):
        yield f"{name} {flag}"
    for command in re.findall(r"^  ([a-z][a-z-]*)\b", part.group(1), re.M) if part else []:
        if command != "help":
            yield f"{name} {command}"
            yield from walk([*words, command], f"{name} {command}")

args, known = sys.argv[1:], None
if args[:1] == ["--missing"]:
    known, args = open(args[1]).read().split("\n"), args[2:]
found = [line for program in args for line in walk([program], program.rsplit("/", 1)[-1])]
if known is None:
    print("\n".join(found))
else:
    missing = [line for line in known if line and line not in set(found)]
    print("\n".join(missing) if missing else f"all {len([k for k in known if k])} commands and flags are there")
    sys.exit(bool(missing))
