"""Names what a release had and this tree lacks: metrics, control calls with their JSON keys, fields of
custom resources, and chart values. surface.py FOLDER; exits with 1 when anything is missing."""

import json
import pathlib
import sys

import yaml


def leaves(value, path=""):
    """All keys of nested maps, as paths; lists count by what their members have."""
    if isinstance(value, dict):
        for key, below in value.items():
            yield f"{path}.{key}"
            yield from leaves(below, f"{path}.{key}")
    elif isinstance(value, list):
        for below in value:
            yield from leaves(below, f"{path}[]")


def properties(schema, path=""):
    """All properties of a JSON schema, as paths."""
    if isinstance(schema, dict):
        for name, below in schema.get("properties", {}).items():
            yield f"{path}.{name}"
            yield from properties(below, f"{path}.{name}")
        for key in ("items", "additionalProperties"):
            yield from properties(schema.get(key), f"{path}[]")
        for key in ("anyOf", "oneOf", "allOf"):
            for below in schema.get(key, []):
                yield from properties(below, path)


def of_values(text):
    """The values in a chart's schema, including those of its definitions."""
    definitions = json.loads(text).get("definitions", {})

    def resolve(node):
        return definitions[node["$ref"].rsplit("/", 1)[-1]] if "$ref" in node else node

    return properties(json.loads(text, object_hook=resolve))


def of_definition(text):
    """The fields of each version of a custom resource."""
    spec = yaml.safe_load(text)["spec"]
    for version in spec["versions"]:
        yield from properties(version["schema"]["openAPIV3Schema"], version["name"])


def of_calls(text):
    """Routes with their methods, and the JSON keys of what is sent and answered."""
    document = json.loads(text)
    for route, methods in document["paths"].items():
        yield from (f"{method} {route}" for method in methods)
    for name, schema in document["components"]["schemas"].items():
        yield from properties(schema, name)


def missing(then, now):
    """What was there and is not any more."""
    have = set(now)
    return [name for name in then if name not in have]


def main(folder):
    """Compares everything in the folder with this tree."""
    root = pathlib.Path(__file__).resolve().parent.parent
    then = pathlib.Path(folder)
    metrics = (root / "docs/metrics.md").read_text()
    chart = "deploy/helm/shoal"
    known = (then / "metrics.txt").read_text().split()
    found, compared = {"metrics": [name for name in known if f"`{name}`" not in metrics]}, len(known)
    for name, read, before, after in [
        ("control calls", of_calls, "openapi.json", "docs/openapi.json"),
        ("chart values", lambda text: leaves(yaml.safe_load(text)), "values.yaml", f"{chart}/values.yaml"),
        ("the values' schema", of_values, "values.schema.json", f"{chart}/values.schema.json"),
        *((file.stem, of_definition, f"crds/{file.name}", f"deploy/crds/{file.name}") for file in sorted((then / "crds").iterdir())),
    ]:
        known = list(read((then / before).read_text()))
        found[name], compared = missing(known, read((root / after).read_text())), compared + len(known)
    for name, lost in found.items():
        for one in lost:
            print(f"{name}: {one} is gone")
    lost = sum(map(len, found.values()))
    print(f"surface: {compared - lost} of {compared} names are there")
    return 1 if lost else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
