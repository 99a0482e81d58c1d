"""A live HLS stream from ffmpeg behind the preset `video`, for 30 viewers on three nodes.

Each node has one ffmpeg as a player. The other viewers are threads that follow the playlist and compare
every segment with the encoder's file. Every viewer has a signature of its own."""

import base64
import concurrent.futures
import secrets
import time

from bench import CLIENT_S_MAX, run
from lab import eventually
from web_tools import Visitor, require, run_shoal, set_preset, start_cluster

HOST = "video.example.com"
PREFIX = f"http://{HOST}/live/"
PLAYLIST = "/live/index.m3u8"
NODES = 3
VIEWERS = 30
STREAM_S = 20
SEGMENT_S = 2
FRAMES_PER_S = 10
POLL_S = 0.5
FFMPEG = ("ffmpeg", "-nostdin", "-loglevel", "warning")


def start_encoder(bench, folder):
    return bench.start(
        [*FFMPEG, "-re", "-f", "lavfi", "-i", f"testsrc2=size=640x360:rate={FRAMES_PER_S}", "-t", STREAM_S,
         "-c:v", "mpeg2video", "-q:v", "2", "-g", SEGMENT_S * FRAMES_PER_S, "-f", "hls",
         "-hls_time", SEGMENT_S, "-hls_list_size", "6", "-hls_flags", "temp_file",
         "-hls_start_number_source", "epoch", folder / "index.m3u8"], bench.folder / "encoder.log")


def sign(key, number, url, *flags):
    """The expiry differs by `number`, and so does the signature."""
    return run_shoal("sign", url, "--key-file", key, "--expires-at", int(time.time()) + 3600 + 100 * number,
                     *flags)


def sign_cookie(key, number, prefix=PREFIX):
    name, _, value = sign(key, number, prefix, "--cookie").partition("=")
    return {name: value}


def sign_prefix_query(key, number):
    return "?" + sign(key, number, f"http://{HOST}{PLAYLIST}", "--prefix", PREFIX).partition("?")[2]


def watch(node, folder, cookies, query):
    """Follows the stream to its end, and returns the number of segments."""
    viewer, seen = Visitor(HOST, **cookies), set()
    deadline = time.monotonic() + CLIENT_S_MAX
    while time.monotonic() < deadline:
        playlist = viewer.request(node, PLAYLIST + query)
        require(playlist.status == 200, f"the playlist got {playlist.status}: {playlist.cache_status}")
        for name in playlist.text.splitlines():
            if not name.startswith("#") and name not in seen:
                segment = viewer.request(node, f"/live/{name}{query}")
                require(segment.body == (folder / name).read_bytes(), f"{name} differs: {segment.status}")
                seen.add(name)
        if "#EXT-X-ENDLIST" in playlist.text:
            break
        time.sleep(POLL_S)
    return len(seen)


def play(home, node, cookies):
    """Plays the stream with ffmpeg, and returns the number of frames."""
    cookie = "; ".join(f"{name}={value}" for name, value in cookies.items())
    run(home, *FFMPEG, "-headers", f"Host: {HOST}\r\nCookie: {cookie}\r\n", "-live_start_index", "0",
        "-i", node.edge + PLAYLIST, "-c", "copy", "-f", "framecrc", "frames.txt")
    return sum(not line.startswith("#") for line in (home / "frames.txt").read_text().splitlines())


def check_refusals(bench, nodes, key, segment):
    """Every node has the segment in its cache, and must still check each signature."""
    url, other_key = f"http://{HOST}{segment}", bench.new_folder("other") / key.name
    write_key(other_key)
    expired = run_shoal("sign", url, "--key-file", key, "--expires-at", int(time.time()) - 3600,
                        "--allow-expired")
    cases = {"no signature": (url, {}, 403), "an expired URL": (expired, {}, 403),
             "another key": (sign(other_key, 0, url), {}, 403),
             "another stream's cookie": (url, sign_cookie(key, 0, f"http://{HOST}/other/"), 403),
             "a signed URL": (sign(key, 0, url), {}, 200)}
    for node in nodes:
        for case, (signed, cookies, expected) in cases.items():
            response = Visitor(HOST, **cookies).request(node, signed.removeprefix(f"http://{HOST}"))
            require(response.status == expected, f"{case} got {response.status} at {node.name}")


def write_key(file):
    file.write_bytes(base64.urlsafe_b64encode(secrets.token_bytes(16)))


def set_video_site(cluster, origin, key):
    set_preset(cluster, "video", "video", HOST, origin, f'signed_urls.keys=["{key.name}"]')


def check(bench):
    root, key = bench.new_folder("stream"), bench.new_folder("secrets") / "video-1"
    folder = root / "live"
    folder.mkdir()
    write_key(key)
    cluster = start_cluster(bench, NODES, "--secrets-dir", key.parent)
    set_video_site(cluster, bench.files(root), key)
    nodes = cluster.nodes
    players = [(bench.new_home(), node, sign_cookie(key, number)) for number, node in enumerate(nodes)]
    viewers = [(nodes[number % NODES], folder,
                *((sign_cookie(key, number), "") if number % 2 else ({}, sign_prefix_query(key, number))))
               for number in range(NODES, VIEWERS)]

    start_encoder(bench, folder)
    eventually("the first playlist", (folder / "index.m3u8").exists)
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(VIEWERS) as pool:
        playing = [pool.submit(play, *player) for player in players]
        watching = [pool.submit(watch, *viewer) for viewer in viewers]
    seconds = time.monotonic() - began
    segments = sorted(path.name for path in folder.glob("*.ts"))
    counts, frames = {done.result() for done in watching}, {done.result() for done in playing}
    require(counts == {len(segments)}, f"viewers got {counts} of {len(segments)} segments")
    require(frames == {STREAM_S * FRAMES_PER_S}, f"players got {frames} frames")
    check_refusals(bench, nodes, key, f"/live/{segments[0]}")

    bench.cost()
    fetched, playlists = len(bench.log_lines(r"\.ts")), len(bench.log_lines(r"\.m3u8"))
    require(not bench.log_lines("Signature"), "the origin received a signature")
    require(fetched == len(segments), f"{len(segments)} segments cost the origin {fetched} requests")
    # The playlist has a lifetime of 1 s. Nodes that each fetched it would need three times as many.
    require(playlists <= 2 * seconds, f"the playlist cost the origin {playlists} requests in {seconds:.0f} s")
    return (f"{VIEWERS} viewers of {len(segments)} segments cost the origin {fetched} requests for segments "
            f"and {playlists} for the playlist in {seconds:.0f} s")
