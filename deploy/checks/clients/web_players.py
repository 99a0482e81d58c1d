"""Players in Chromium behind the preset `video`: hls.js for low-latency HLS, Shaka Player for live DASH.

One player watches at each of two nodes, and a control watches at the origin. Each must follow the stream,
and every response is compared with the encoder's file."""

import concurrent.futures
import os
import pathlib

from bench import run
from lab import eventually, free_port
from web_browser import Browser, Tab
from web_packager import PART_S, PARTS_AT_START, Packager, Stream
from web_tools import CertificateAuthority, Visitor, require, start_cluster
from web_video import FFMPEG, HOST, PREFIX, set_video_site, sign_cookie, sign_prefix_query, write_key

NODES, STREAM_S, FRAMES_PER_S = 2, 16, 10
PLAY_S_MAX = STREAM_S + 20
# Even without a cache, both players can miss the last segment when a live stream ends.
GOAL_S = STREAM_S - 3
# A player that only jumps to the goal loads fewer files.
FILES_MIN = 4
# Threads that request each part as soon as it exists, beside the players.
VIEWERS = 8
# How often the stream may leave the origin: as parts for each node, and once as whole segments.
COPIES_MAX = NODES + 1
SOURCE = ("-f", "lavfi", "-i", f"testsrc2=size=160x90:rate={FRAMES_PER_S}", "-t", STREAM_S, "-c:v", "libx264",
          "-preset", "ultrafast", "-tune", "zerolatency", "-g", round(PART_S * FRAMES_PER_S))
PAGE = """<!doctype html><video muted autoplay></video><script>
var video = document.querySelector("video"), loads = [], errors = [];
function record(url, start, end, data) {
    const hex = Array.from(new Uint8Array(data), byte => byte.toString(16).padStart(2, "0")).join("");
    loads.push({ name: url.split("/").pop(), start, end, hex });
}
</script>"""
HLS_JS = """
class Recorder extends Hls.DefaultConfig.loader {
    load(request, config, callbacks) {
        super.load(request, config, { ...callbacks, onSuccess(response, ...rest) {
            record(request.url, request.rangeStart, request.rangeEnd || null, response.data);
            callbacks.onSuccess(response, ...rest);
        } });
    }
}
const player = new Hls({ lowLatencyMode: true, enableWorker: false, fLoader: Recorder });
player.on(Hls.Events.ERROR, (_, error) => errors.push(error.details));
player.loadSource("index.m3u8");
player.attachMedia(video);
"""
SHAKA = """
const player = new shaka.Player(), report = error => errors.push(`Shaka error ${error.code}`);
player.addEventListener("error", event => report(event.detail));
player.getNetworkingEngine().registerResponseFilter((_, response) => {
    if (response.uri.endsWith(".m4s")) record(response.uri, 0, null, response.data);
});
player.attach(video).then(() => player.load("index.mpd")).catch(report);
"""
WAIT_FOR_GOAL = """return new Promise(resolve => setInterval(() => {
    const finished = video.currentTime >= arguments[0] && video.readyState >= video.HAVE_CURRENT_DATA;
    if (finished || Date.now() - began > 1000 * arguments[1])
        resolve({ finished, loads, errors, seconds: video.currentTime });
}, 200))"""


class Audience:
    """The cluster and the browsers of one stream, whose files are in `folder`."""

    def __init__(self, bench, folder, origin, library):
        self.bench, self.folder, self.browsers = bench, folder, {}
        (folder / "player.html").write_text(PAGE)
        key = bench.new_folder("secrets") / "video-1"
        write_key(key)
        cluster = start_cluster(bench, NODES, "--secrets-dir", key.parent)
        set_video_site(cluster, bench.proxy(origin), key)
        self.counter, self.nodes, self.cookies = bench.origins[-1], cluster.nodes, sign_cookie(key, 0)
        authority = CertificateAuthority(bench)
        for name, url in {"control without Shoal": origin, **{it.name: it.edge for it in self.nodes}}.items():
            browser = self.browsers[name] = Tab(Browser(bench, authority, url.removeprefix("http://"), free_port()))
            browser.open(f"{PREFIX}player.html{sign_prefix_query(key, 0)}")
            for cookie in self.cookies.items():
                browser.evaluate("document.cookie = arguments[0]", "=".join(cookie))
            browser.evaluate("window.eval(arguments[0])", pathlib.Path(os.environ["NODE_MODULES"], library).read_text())

    def play(self, script):
        """Returns the loads of each player."""
        for browser in self.browsers.values():
            browser.evaluate(f"window.began = Date.now(); {script}")
        loads = {}
        for name, browser in self.browsers.items():
            state = browser.evaluate(WAIT_FOR_GOAL, GOAL_S, PLAY_S_MAX)
            loads[name] = state["loads"]
            for load in loads[name]:
                expected = (self.folder / load["name"]).read_bytes()[load["start"]:load["end"]]
                require(load["hex"] == expected.hex(), f"{name}: {load['name']} from byte {load['start']} differs: "
                        f"{len(load['hex']) // 2} bytes for {len(expected)}")
            require(state["finished"] and len({load["name"] for load in loads[name]}) >= FILES_MIN,
                    f"{name}: the player stopped at {state['seconds']:.1f} s, errors: {state['errors'][:3]}")
        return loads

    def request(self, node, name, **headers):
        return Visitor(HOST, headers, **self.cookies).request(node, f"/live/{name}")

    def count_copies(self):
        """Returns the bytes of segments that Shoal fetched, relative to the stream's size."""
        self.bench.cost()
        sent = sum(int(line.split()[0]) for line in self.counter.lines() if ".m4s" in line)
        return sent / sum(file.stat().st_size for file in self.folder.glob("*.m4s"))

    def compare_segments(self, node, step):
        for file in sorted(self.folder.glob("*.m4s")):
            response = self.request(node, file.name)
            require(response.body == file.read_bytes(), f"{step}: {file.name} differs, status {response.status}")

    def replay(self, copies_max):
        """Reads the finished segments by each node, and again with the origin stopped."""
        self.compare_segments(self.nodes[0], "by the first node")
        copies = self.count_copies()
        self.compare_segments(self.nodes[1], "by the second node")
        require(self.count_copies() == copies, "the second node fetched finished segments from the origin")
        self.bench.stop_origins()
        self.compare_segments(self.nodes[1], "with the upstream stopped")
        observed = f"the stream left the origin {copies:.1f} times"
        require(copies <= copies_max, f"{observed}, more than {copies_max}")
        return f"{observed}, and its segments are served with the upstream stopped"


def follow_parts(audience, stream, node):
    """Returns how many parts arrived while their segment was still growing."""
    early = 0
    for number in range(PARTS_AT_START, len(stream.parts)):
        stream.wait_for(number)
        name, offset, length = stream.locate(number)
        response = audience.request(node, name, Range=f"bytes={offset}-{offset + length - 1}")
        require((response.status, response.body) == (206, stream.parts[number]),
                f"{length} bytes of {name} got status {response.status} with {len(response.body)} bytes")
        released = stream.count_released()
        early += released < len(stream.parts) and stream.locate(released)[0] == name
    return early


def check_hls_parts(bench):
    folder = bench.new_folder("stream")
    run(folder, *FFMPEG, *SOURCE, "-f", "hls", "-hls_time", PART_S, "-hls_segment_type", "fmp4",
        "-hls_segment_filename", "part-%03d.mp4", "parts.m3u8")
    stream = Stream(folder, [file.read_bytes() for file in sorted(folder.glob("part-*"))])
    audience = Audience(bench, folder, bench.imitate(Packager, stream=stream), "hls.js/dist/hls.min.js")
    stream.start()
    with concurrent.futures.ThreadPoolExecutor(VIEWERS) as pool:
        viewers = [pool.submit(follow_parts, audience, stream, audience.nodes[number % NODES])
                   for number in range(VIEWERS)]
        for name, loads in audience.play(HLS_JS).items():
            require(any(load["end"] for load in loads), f"{name}: the player requested no part")
    require(all(viewer.result() for viewer in viewers), "parts arrived only after their segment had ended")
    return audience.replay(COPIES_MAX)


def check_dash(bench):
    folder = bench.new_folder("stream/live")
    audience = Audience(bench, folder, bench.files(folder.parent), "shaka-player/dist/shaka-player.compiled.js")
    # With a timeline, a player learns of new segments only from a new manifest.
    encoder = bench.start(
        [*FFMPEG, "-re", *SOURCE, "-f", "dash", "-seg_duration", "2", "-use_timeline", "1",
         "-media_seg_name", "$Number%03d$.m4s", folder / "index.mpd"], bench.folder / "encoder.log")
    eventually("the second segment", (folder / "002.m4s").exists)
    audience.play(SHAKA)
    eventually("the end of the stream", lambda: not encoder.runs())
    return audience.replay(1)
