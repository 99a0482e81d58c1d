"""Rows of buckets: MinIO, with the aws CLI, boto3, pyarrow, rclone, s5cmd, and URLs signed for curl."""

import io
import json
import os

import boto3
import pyarrow
import pyarrow.parquet
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from bench import Case, originals, prefetched, run
from lab import Trouble, eventually, fetch, free_port

# Clients download by ranges from 8 MiB on.
LARGE_BYTES, SMALL_BYTES = 10_000_000, 500_000
KEY_ID, SECRET_KEY, REGION = "AKIDEXAMPLE", "secret+of/tests", "us-east-1"
LOGIN = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
         "AWS_DEFAULT_REGION": REGION, "AWS_EC2_METADATA_DISABLED": "true", "AWS_MAX_ATTEMPTS": "1"}


# The store's name for all clients, which their signatures cover: nodes share what has one name.
STORE = "http://store.test"
FLAGS = ("--preset", "s3", "--host", "store.test")


def without_key(_bench):
    """Signatures cover ranges, which only their clients can request."""
    return FLAGS


def with_key(bench, key=f"{KEY_ID}:{SECRET_KEY}"):
    """The site has a key of its own, and fetches by it what clients may read."""
    folder = bench.new_folder("secrets")
    secret = folder / "bucket"
    secret.write_text(key)
    secret.chmod(0o600)
    keys = ('credentials.scheme="s3"', 'credentials.secret="bucket"',
            f'credentials.region="{REGION}"')
    return *FLAGS, "--secrets-dir", str(folder), *(part for key in keys for part in ("--site", key))


def connect(url, proxy=None):
    return boto3.client("s3", endpoint_url=url, region_name=REGION, aws_access_key_id=KEY_ID,
                        aws_secret_access_key=SECRET_KEY,
                        config=Config(signature_version="s3v4", s3={"addressing_style": "path"},
                                      proxies={"http": proxy} if proxy else None,
                                      retries={"total_max_attempts": 1}))


def start_server(bench, rules=""):
    """Starts a server with an empty bucket; returns the URL for clients, and a direct client."""
    folder, address = bench.new_folder("bucket"), f"127.0.0.1:{free_port()}"
    bench.start(["minio", "server", "--quiet", "--address", address, "--console-address",
                 f"127.0.0.1:{free_port()}", folder / "data"], folder / "log", cwd=folder,
                env={**os.environ, "HOME": str(folder), "MINIO_ROOT_USER": KEY_ID,
                     "MINIO_ROOT_PASSWORD": SECRET_KEY, "MINIO_UPDATE": "off"})
    url = f"http://{address}"
    eventually("a bucket", lambda: fetch(f"{url}/minio/health/cluster", 2)[0] == 200, every=0.05)
    server = connect(url)
    server.create_bucket(Bucket="bucket")
    return bench.proxy(url, rules=rules), server


def bucket(bench):
    """Starts a server with two objects; returns the URL for clients, and the contents by key."""
    origin, server = start_server(bench)
    return origin, put_objects(bench, server)


def put_objects(bench, server):
    contents = {"models/large.bin": bench.content(LARGE_BYTES),
                "models/small one+two.bin": bench.content(SMALL_BYTES)}
    for key, data in contents.items():
        server.put_object(Bucket="bucket", Key=key, Body=data)
    return contents


def signed(site):
    def prepare(bench):
        origin, contents = bucket(bench)

        def client(edge, home):
            run(home, "aws", "--endpoint-url", STORE, "s3", "cp", "--recursive",
                "--only-show-errors", "s3://bucket/models/", home / "got", HTTP_PROXY=edge, **LOGIN)
        return Case(origin, client, originals(*contents.values()), site(bench), closed=True)
    return prepare


def library(site):
    def prepare(bench):
        origin, contents = bucket(bench)

        def client(edge, home):
            for number, key in enumerate(contents):
                try:
                    connect(STORE, edge).download_file("bucket", key, str(home / str(number)))
                except (BotoCoreError, ClientError) as error:
                    raise Trouble(f"boto3 failed: {error}") from None
        return Case(origin, client, originals(*contents.values()), site(bench), closed=True)
    return prepare


def presigned(bench):
    origin, contents = bucket(bench)

    def client(edge, home):
        for number, key in enumerate(contents):
            url = connect(STORE).generate_presigned_url(
                "get_object", {"Bucket": "bucket", "Key": key}, ExpiresIn=60)
            run(home, "curl", "--silent", "--show-error", "--fail", "--proxy", edge, "--output",
                str(number), url)
    return Case(origin, client, originals(*contents.values()), FLAGS)


def unsigned_client(contents):
    def client(edge, home):
        for number, key in enumerate(contents):
            run(home, "aws", "--no-sign-request", "--endpoint-url", STORE, "s3", "cp", "--only-show-errors",
                f"s3://bucket/{key}", home / str(number), HTTP_PROXY=edge, **LOGIN)
    return client


def public(bench):
    """A bucket whose objects everybody may read."""
    origin, server = start_server(bench)
    contents = put_objects(bench, server)
    server.put_bucket_policy(Bucket="bucket", Policy=json.dumps({"Version": "2012-10-17", "Statement": [{
        "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::bucket/*"}]}))
    return Case(origin, unsigned_client(contents), originals(*contents.values()), FLAGS, public=True)


# AWS quotes the signed request in a signature error, and MinIO does not.
QUOTES_REQUEST = ('if ($uri = /bucket/quoted.bin) { return 403 "<Error><Code>SignatureDoesNotMatch</Code>'
                  '<CanonicalRequest>$http_x_amz_security_token</CanonicalRequest></Error>"; } ')


def opened(bench):
    """The site's session key opens the objects of a private bucket to everybody, and nothing else."""
    origin, server = start_server(bench, QUOTES_REQUEST)
    contents = put_objects(bench, server)
    sts = boto3.client("sts", endpoint_url=server.meta.endpoint_url, region_name=REGION,
                       aws_access_key_id=KEY_ID, aws_secret_access_key=SECRET_KEY)
    session = sts.assume_role(RoleArn="arn:aws:iam::0:role/reader", RoleSessionName="site")["Credentials"]
    key = ":".join(session[part] for part in ("AccessKeyId", "SecretAccessKey", "SessionToken"))

    def check(nodes):
        for target in ("/quoted.bin", "?acl", "?policy", "?versions", "?list-type=2", "/models/large.bin?acl"):
            status, body = fetch(f"{nodes[0].edge}/bucket{target}", headers={"Host": "store.test"})
            if status != 403 or session["SessionToken"].encode() in body:
                raise Trouble(f"{target} is answered with {status}, or with the site's session token")
    keys = ('access="shared"', "credentials.everyone_may_read=true", "ttl.default_s=5")
    flags = (*with_key(bench, key), *(part for key in keys for part in ("--site", key)))
    return Case(origin, unsigned_client(contents), originals(*contents.values()), flags, check, public=True)


# Reads the footer and one column of a table, by signed ranges at any offset.
READ_COLUMN = """
import pathlib, sys, pyarrow.fs, pyarrow.parquet
store = pyarrow.fs.S3FileSystem(endpoint_override=sys.argv[1], proxy_options=sys.argv[2])
table = pyarrow.parquet.read_table("bucket/table.parquet", columns=["b"], filesystem=store)
pathlib.Path("column").write_bytes(b"".join(table["b"].to_pylist()))
"""


def parquet(bench):
    origin, server = start_server(bench)
    columns = {name: [bench.content(1000) for _ in range(4000)] for name in "abc"}
    file = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.table(columns), file, row_group_size=1500)
    server.put_object(Bucket="bucket", Key="table.parquet", Body=file.getvalue())

    def client(edge, home):
        run(home, "python3", "-c", READ_COLUMN, STORE, edge, **LOGIN)
    return Case(origin, client, originals(b"".join(columns["b"])), FLAGS, closed=True)


def rclone(bench):
    origin, contents = bucket(bench)

    def client(edge, home):
        run(home, "rclone", "copy", "--retries=1", "--low-level-retries=1", "--s3-provider=Minio", f"--s3-endpoint={STORE}",
            f"--s3-access-key-id={KEY_ID}", f"--s3-secret-access-key={SECRET_KEY}",
            "--multi-thread-cutoff=1M", "--multi-thread-chunk-size=3000k", ":s3:bucket/models",
            home / "got", HTTP_PROXY=edge, **LOGIN)
    return Case(origin, client, originals(*contents.values()), FLAGS, closed=True)


def s5cmd(bench):
    origin, contents = bucket(bench)

    def client(edge, home):
        run(home, "s5cmd", "--retry-count", "0", "--endpoint-url", STORE, "cp", "s3://bucket/models/*", f"{home}/got/",
            HTTP_PROXY=edge, AWS_REGION=REGION, **LOGIN)
    return Case(origin, client, originals(*contents.values()), FLAGS, closed=True)


def upload_parts(bench):
    origin, server = start_server(bench)
    key = {"Bucket": "bucket", "Key": "parts.bin"}
    contents = [bench.content(length) for length in (6_000_000, SMALL_BYTES)]
    upload = {**key, "UploadId": server.create_multipart_upload(**key)["UploadId"]}
    parts = [{"PartNumber": number,
              "ETag": server.upload_part(PartNumber=number, Body=data, **upload)["ETag"]}
             for number, data in enumerate(contents, 1)]
    server.complete_multipart_upload(MultipartUpload={"Parts": parts}, **upload)

    def client(edge, home):
        for number in range(1, len(contents) + 1):
            try:
                part = connect(STORE, edge).get_object(PartNumber=number, **key)
                (home / str(number)).write_bytes(part["Body"].read())
            except (BotoCoreError, ClientError) as error:
                raise Trouble(f"boto3 failed: {error}") from None
            if part.get("PartsCount") != len(contents) or "ContentRange" not in part:
                raise Trouble(f"part {number} lacks its range or the number of parts")
    return Case(origin, client, originals(*contents), FLAGS, closed=True)


ROWS = {"s3": ("aws s3 cp, signed", signed(without_key)),
        "s3-prefetch": ("aws s3 cp, prefetch with a login", prefetched(
            signed(without_key), "s3://bucket/models/", "--site", STORE, login=f"{KEY_ID}:{SECRET_KEY}")),
        "s3-key-prefetch": ("aws s3 cp, prefetch by a site's key", prefetched(
            signed(with_key), "s3://bucket/models/", "--site", STORE,
            flags=("--site", "credentials.listings=true"))),
        "s3-boto3": ("boto3, signed", library(without_key)),
        "s3-parquet": ("pyarrow, a column of Parquet", parquet),
        "s3-rclone": ("rclone copy", rclone),
        "s3-s5cmd": ("s5cmd cp", s5cmd),
        "s3-parts": ("boto3, by partNumber", upload_parts),
        "s3-key": ("aws s3 cp, site has a key", signed(with_key)),
        "s3-boto3-key": ("boto3, site has a key", library(with_key)),
        "s3-public": ("aws s3 cp, public bucket", public),
        "s3-opened": ("aws s3 cp, opened by a site's key", opened),
        "s3-presigned": ("curl, presigned URLs", presigned)}
