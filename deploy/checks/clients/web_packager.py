"""An origin of low-latency HLS whose parts are byte ranges of growing segments.

ffmpeg cannot write such playlists, so it encodes the parts in advance and a clock releases them."""

import contextlib
import http.server
import re
import time
import urllib.parse

PART_S, PARTS_PER_SEGMENT = 0.5, 4
# A player needs some segments to start with.
PARTS_AT_START = 2 * PARTS_PER_SEGMENT
PLAYLIST_HEAD = f"""#EXTM3U
#EXT-X-VERSION:9
#EXT-X-TARGETDURATION:{PART_S * PARTS_PER_SEGMENT:.0f}
#EXT-X-SERVER-CONTROL:CAN-BLOCK-RELOAD=YES,PART-HOLD-BACK={3 * PART_S}
#EXT-X-PART-INF:PART-TARGET={PART_S}
#EXT-X-MEDIA-SEQUENCE:0
#EXT-X-MAP:URI="init.mp4\""""


class Stream:
    """The parts in their order. Whole segments are written to `folder`, for comparisons."""

    def __init__(self, folder, parts):
        self.folder, self.parts, self.began = folder, parts, None
        for first in range(0, len(parts), PARTS_PER_SEGMENT):
            (folder / self.locate(first)[0]).write_bytes(b"".join(parts[first:first + PARTS_PER_SEGMENT]))

    def start(self):
        self.began = time.monotonic() - PARTS_AT_START * PART_S

    def locate(self, number):
        """Returns a part's segment, offset and length."""
        segment, place = divmod(number, PARTS_PER_SEGMENT)
        return f"{segment}.m4s", sum(map(len, self.parts[number - place:number])), len(self.parts[number])

    def count_released(self):
        return min(len(self.parts), int((time.monotonic() - self.began) / PART_S))

    def wait_for(self, number):
        time.sleep(max(0, self.began + min(number + 1, len(self.parts)) * PART_S - time.monotonic()))

    def render_playlist(self):
        lines, released = [PLAYLIST_HEAD], self.count_released()
        for number in range(released):
            name, offset, length = self.locate(number)
            lines.append(f'#EXT-X-PART:DURATION={PART_S},URI="{name}",BYTERANGE="{length}@{offset}",INDEPENDENT=YES')
            if (number + 1) % PARTS_PER_SEGMENT == 0:
                lines += [f"#EXTINF:{PART_S * PARTS_PER_SEGMENT},", name]
        if released == len(self.parts):
            lines.append("#EXT-X-ENDLIST")
        return "\n".join([*lines, ""]).encode()


class Packager(http.server.BaseHTTPRequestHandler):
    """Serves `server.stream`."""
    protocol_version = "HTTP/1.1"

    def handle(self):
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_GET(self):
        stream, target = self.server.stream, urllib.parse.urlsplit(self.path)
        name, query = target.path.rpartition("/")[2], dict(urllib.parse.parse_qsl(target.query))
        if name == "index.m3u8":
            part = int(query.get("_HLS_part", PARTS_PER_SEGMENT - 1))
            stream.wait_for(int(query.get("_HLS_msn", 0)) * PARTS_PER_SEGMENT + part)
            self.reply(200, {"Content-Type": "application/vnd.apple.mpegurl"}, stream.render_playlist())
        elif not (stream.folder / name).is_file():
            self.reply(404, {}, b"")
        elif name.endswith(".m4s"):
            self.send_segment(stream, name)
        else:
            kind = "text/html" if name.endswith(".html") else "video/mp4"
            self.reply(200, {"Content-Type": kind}, (stream.folder / name).read_bytes())

    def send_segment(self, stream, name):
        numbers = [number for number in range(len(stream.parts)) if stream.locate(number)[0] == name]
        data, headers = (stream.folder / name).read_bytes(), {"Content-Type": "video/mp4", "ETag": f'"{name}"'}
        if wanted := re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", "")):
            first, last = int(wanted[1]), min(int(wanted[2] or len(data)), len(data) - 1)
            stream.wait_for(max(number for number in numbers if stream.locate(number)[1] <= last))
            total = len(data) if stream.count_released() > numbers[-1] else "*"
            self.reply(206, {**headers, "Content-Range": f"bytes {first}-{last}/{total}"}, data[first:last + 1])
        elif stream.count_released() > numbers[-1]:
            self.reply(200, headers, data)
        else:
            self.send_head(200, {**headers, "Transfer-Encoding": "chunked"})
            for number in numbers:
                stream.wait_for(number)
                self.wfile.write(b"%x\r\n%s\r\n" % (len(stream.parts[number]), stream.parts[number]))
            self.wfile.write(b"0\r\n\r\n")

    def send_head(self, status, headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()

    def reply(self, status, headers, body):
        self.send_head(status, {**headers, "Content-Length": len(body)})
        self.wfile.write(body)

    def log_message(self, *_):
        pass
