"""Rows of Ollama: its own server pulls a model from a registry that redirects blobs to a store."""

import os

import images
from bench import ELSEWHERE, RESIGNED, SIGNED, Case, originals, prefetched, run, run_control
from lab import eventually, fetch, free_port

REPOSITORY, NAME = "library/tiny", "ollama:tiny:1"
WEIGHTS_BYTES = 8_000_000
# Ollama reads ranges of 100 MB at the same time. One connection would need 42 s.
SLOW_WEIGHTS_BYTES = 210_000_000
SLOW_RULE = "limit_rate 5000000;"
SLOW_PULL_S_MAX = 30
LAYER = "application/vnd.ollama.image."


def prepare(bench, weights_bytes=WEIGHTS_BYTES, rule="", seconds_max=None):
    layers = {f"{LAYER}model": bench.content(weights_bytes), f"{LAYER}template": b"{{ .Prompt }}"}
    config = b'{"model_format": "gguf", "model_family": "llama"}'
    url, _ = images.registry(bench, lambda data: bench.files(data, ELSEWHERE, SIGNED + rule),
                             push=lambda url: images.push_layers(url, REPOSITORY, config, layers))

    def client(edge, home):
        address = f"127.0.0.1:{free_port()}"
        server = bench.start(["ollama", "serve"], home / "server.log", env={
            "PATH": os.environ["PATH"], "HOME": str(home), "OLLAMA_HOST": address, "OLLAMA_NO_CLOUD": "1"})
        try:
            eventually("Ollama", lambda: fetch(f"http://{address}", 2)[0] == 200)
            run(home, "ollama", "pull", "--insecure", f"{edge}/{REPOSITORY}:1", OLLAMA_HOST=address)
        finally:
            server.end()
    flags = ("--preset", "ollama", "--site", f'follow=["{ELSEWHERE}"]')
    return run_control(bench, Case(bench.proxy(url, rules=RESIGNED), client,
                                   originals(config, *layers.values()), flags, seconds_max=seconds_max, public=True))


ROWS = {"ollama": ("ollama pull", prepare),
        "ollama-ranges": ("ollama pull, 3 slow ranges",
                          lambda bench: prepare(bench, SLOW_WEIGHTS_BYTES, SLOW_RULE, SLOW_PULL_S_MAX)),
        "ollama-prefetch": ("ollama pull, after a prefetch", prefetched(prepare, NAME))}
