"""AMP's scraper operations by an unmodified boto3. The targets are listeners of this script on loopback addresses.

usage: amp_scrapers.py URL..., with the root's key, PART, PORT and SOURCES in the environment

The sources `lab` and `other` allow only 127.0.0.1:PORT. PORT + 1 is free too.
"""

import base64
import json
import os
import select
import socket
import sys
import threading
import urllib.parse
import urllib.request
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError
from common import access, bound, eventually, root_key, user

URLS = sys.argv[1:]
PORT = int(os.environ["PORT"])
TOKEN = "quixotic-narwhal"
ARN = "arn:aws:aps:us-east-1:000000000000:"
Json = dict[str, Any]


class Exporter(BaseHTTPRequestHandler):
    """Answers only requests with the token, and counts them."""

    scrapes = 0

    def do_GET(self) -> None:
        Exporter.scrapes += 1
        body = b"answer 42\n"
        self.send_response(200 if self.headers["authorization"] == f"Bearer {TOKEN}" else 401)
        self.send_header("content-type", "text/plain; version=0.0.4")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def client(url: str, key: tuple[str, str]) -> Any:
    config = Config(retries={"max_attempts": 3, "mode": "standard"}, region_name="us-east-1")
    return boto3.client("amp", endpoint_url=url, aws_access_key_id=key[0], aws_secret_access_key=key[1], config=config)


def call(path: str, method: str = "GET") -> Any:
    root = base64.b64encode(":".join(root_key()).encode()).decode()
    with urllib.request.urlopen(urllib.request.Request(URLS[0] + path, headers={"authorization": f"Basic {root}"}, method=method)) as reply:
        return json.load(reply)["data"]


def values(workspace: str, query: str) -> list[str]:
    result = call(f"/workspaces/{workspace}/api/v1/query?{urllib.parse.urlencode({'query': query})}")["result"]
    return [series["value"][1] for series in result]


def pools(workspace: str) -> list[str]:
    return call(f"/workspaces/{workspace}/api/v1/scrape_pools")["scrapePools"]


def blob(label: str, *targets: str) -> Json:
    """A configuration with a comment and line endings that only a copy byte for byte keeps."""
    text = f"""# é
global:
  scrape_interval: 5s
  external_labels: {{origin: {label}}}
scrape_configs:
  - job_name: app
    authorization: {{credentials: {TOKEN}}}
    static_configs:
      - targets: {json.dumps([f"127.0.0.1:{PORT}", *targets])}
"""
    return {"configurationBlob": text.replace("\n", "\r\n").encode()}


def eks(name: str) -> Json:
    return {"eksConfiguration": {"clusterArn": f"arn:aws:eks:us-east-1:000000000000:cluster/{name}", "subnetIds": ["subnet-1"]}}


def into(workspace: str) -> Json:
    return {"ampConfiguration": {"workspaceArn": f"{ARN}workspace/{workspace}"}}


def scraper(workspace: str, **members: Any) -> Json:
    return {"scrapeConfiguration": blob("first"), "source": eks("lab"), "destination": into(workspace), **members}


def refused(code: str, text: str, operation: Callable[..., Any], **members: Any) -> None:
    try:
        operation(**members)
    except ClientError as error:
        answer = error.response["Error"]
    else:
        raise AssertionError(f"{code} expected for {members}")
    assert answer["Code"] == code and text in answer["Message"], answer


def invalid_requests(amp: Any, workspace: str) -> None:
    def text(configuration: str) -> Json:
        return {"scrapeConfiguration": {"configurationBlob": configuration.encode()}}

    job = "scrape_configs:\n  - job_name: a\n"
    for members, cause in [
        ({"source": eks("unknown")}, 'no source "unknown"'),
        (text(job + "    scrape_interval: soon\n"), "line 3"),
        (text(job + "remote_write: [{url: 'http://127.0.0.1:1'}]\n"), "remote_write"),
        (text(job + "    bearer_token_file: /nonexistent\n"), "bearer_token_file"),
        (text(job + "    kubernetes_sd_configs: [{role: pod}]\n"), "has no kubernetes"),
        (text("global: {}\n"), "no job"),
        ({"roleConfiguration": {"sourceRoleArn": "arn:aws:iam::000000000000:role/r"}}, "roleConfiguration"),
    ]:
        refused("ValidationException", cause, amp.create_scraper, **scraper(workspace, **members))
    refused("ResourceNotFoundException", "Workspace", amp.create_scraper, **scraper("ws-none"))
    assert amp.list_scrapers()["scrapers"] == []


def lists(amp: Any, workspace: str, first: str) -> None:
    vpc = {"vpcConfiguration": {"subnetIds": ["other"], "securityGroupIds": ["sg-1"]}}
    others = [amp.create_scraper(**scraper(workspace, alias=alias, source=vpc))["scraperId"] for alias in ("b", "c")]
    refused("ServiceQuotaExceededException", "3 scrapers", amp.create_scraper, **scraper(workspace))
    assert amp.describe_scraper(scraperId=others[0])["scraper"]["source"] == vpc
    for filters, expected in [
        ({"status": ["ACTIVE", "CREATING"], "destinationArn": [f"{ARN}workspace/{workspace}"]}, [first, *others]),
        ({"alias": ["b", "c"]}, others),
        ({"alias": ["a", "b"], "sourceArn": [eks("lab")["eksConfiguration"]["clusterArn"]]}, [first]),
        ({"status": ["CREATION_FAILED"]}, []),
    ]:
        pages = amp.get_paginator("list_scrapers").paginate(filters=filters, PaginationConfig={"PageSize": 1})
        assert [one["scraperId"] for page in pages for one in page["scrapers"]] == sorted(expected), filters
    for other in others:
        for _ in range(2):
            assert amp.delete_scraper(scraperId=other, clientToken=other)["status"]["statusCode"] == "DELETING"
        amp.get_waiter("scraper_deleted").wait(scraperId=other)
        refused("ResourceNotFoundException", "Scraper", amp.delete_scraper, scraperId=other)


def lifecycle() -> None:
    a, b, c = (client(url, root_key()) for url in URLS)
    one, two = (a.create_workspace()["workspaceId"] for _ in range(2))
    invalid_requests(a, one)
    default = a.get_default_scraper_configuration()["configuration"]
    assert b"scrape_configs" in default
    request = scraper(one, alias="a", tags={"team": "x"}, clientToken="once")
    created = a.create_scraper(**request)
    scraper_id, arn = created["scraperId"], created["arn"]
    assert b.create_scraper(**request)["scraperId"] == scraper_id
    refused("ConflictException", "client token", b.create_scraper, **request | {"alias": "z"})
    c.get_waiter("scraper_active").wait(scraperId=scraper_id)
    described = c.describe_scraper(scraperId=scraper_id)["scraper"]
    assert all(described[name] == value for name, value in request.items() if name != "clientToken"), described
    eventually("samples arrive", lambda: values(one, 'answer{job="app",origin="first"}') == ["42"])
    assert pools(one) == [f"{scraper_id}/app"]

    a.tag_resource(resourceArn=arn, tags={"env": "dev"})
    b.untag_resource(resourceArn=arn, tagKeys=["team"])
    assert c.list_tags_for_resource(resourceArn=arn)["tags"] == {"env": "dev"}
    lists(b, one, scraper_id)
    refused("ValidationException", "DescribeScraperLoggingConfiguration", a.describe_scraper_logging_configuration, scraperId=scraper_id)

    call(f"/cluster/workspaces/{one}/key/rotate", "POST")
    assert b.describe_scraper(scraperId=scraper_id)["scraper"]["scrapeConfiguration"] == blob("first")
    b.update_scraper(scraperId=scraper_id, scrapeConfiguration=blob("second"))
    eventually("the update applies", lambda: values(one, 'answer{origin="second"}'))
    c.update_scraper(scraperId=scraper_id, destination=into(two))
    eventually("the scraper has moved", lambda: values(two, 'answer{origin="second"}') and not pools(one) and not values(one, "answer"))
    a.delete_workspace(workspaceId=one)
    described = a.describe_scraper(scraperId=scraper_id)["scraper"]
    assert (described["alias"], described["scrapeConfiguration"], described["tags"]) == ("a", blob("second"), {"env": "dev"}), described

    sources = Path(os.environ["SOURCES"])
    sources.write_text(sources.read_text().replace("name: lab", "name: renamed"))
    eventually("the source is gone", lambda: 'no source "lab"' in a.describe_scraper(scraperId=scraper_id)["scraper"].get("statusReason", ""))
    assert [one["status"]["statusCode"] for one in a.list_scrapers()["scrapers"]] == ["UPDATE_FAILED"]
    eventually("its pool is gone", lambda: not pools(two))
    a.delete_workspace(workspaceId=two)
    refused("ResourceNotFoundException", "Scraper", b.describe_scraper, scraperId=scraper_id)


def tenant(name: str, policies: list[str], *statements: Json) -> Any:
    key = user(URLS[0], name, policies)
    if statements:
        document = json.dumps({"Version": "2012-10-17", "Statement": statements})
        access(URLS[0], "put-inline-policy", holder={"kind": "user", "name": name}, name="own", document=document)
    return client(URLS[0], key)


def allow(action: str, resource: str, **members: Any) -> Json:
    return {"Effect": "Allow", "Action": action, "Resource": ARN + resource, **members}


def access_control() -> None:
    root, denied = client(URLS[0], root_key()), "AccessDeniedException"
    own, foreign = (root.create_workspace()["workspaceId"] for _ in range(2))
    lab, scrapers = allow("flotilla:UseScrapeSource", "scrapesource/lab"), allow("aps:*", "scraper/*")
    owner = tenant("owner", [], lab, scrapers, allow("aps:*", f"workspace/{own}"))
    full, reader = tenant("full", ["AmazonPrometheusFullAccess"]), tenant("reader", ["FlotillaReadOnlyAccess"])
    some_series = allow("aps:RemoteWrite", "workspace/*", Condition={"StringEquals": {"aps:RequiredLabels": '{team="a"}'}})
    scoped = tenant("scoped", [], lab, scrapers, allow("aps:CreateScraper", "workspace/*"), some_series)
    no_writer = tenant("no-writer", [], lab, allow("aps:CreateScraper", "workspace/*"))
    for amp, request, cause in [
        (full, scraper(own), "flotilla:UseScrapeSource"),
        (owner, scraper(own, source=eks("other")), "scrapesource/other"),
        (owner, scraper(own, source=eks("unknown")), "scrapesource/unknown"),
        (owner, scraper(foreign), "aps:CreateScraper"),
        (no_writer, scraper(own), "aps:RemoteWrite"),
        (scoped, scraper(own), "some series"),
    ]:
        refused(denied, cause, amp.create_scraper, **request)
    assert root.list_scrapers()["scrapers"] == [] and Exporter.scrapes == 0

    with socket.create_server(("127.0.0.2", PORT)) as other_address, socket.create_server(("127.0.0.1", PORT + 1)) as other_port:
        configuration = blob("first", f"127.0.0.2:{PORT}", f"127.0.0.1:{PORT + 1}")
        scraper_id = owner.create_scraper(**scraper(own, scrapeConfiguration=configuration))["scraperId"]
        eventually("all three targets were tried", lambda: sorted(values(own, "up")) == ["0", "0", "1"])
        assert select.select([other_address, other_port], [], [], 0)[0] == [], "a denied address got a connection"

    refused(denied, "flotilla:UseScrapeSource", full.update_scraper, scraperId=scraper_id, alias="mine")
    refused(denied, "aps:CreateScraper", owner.update_scraper, scraperId=scraper_id, destination=into(foreign))
    refused(denied, "some series", scoped.delete_scraper, scraperId=scraper_id)
    named = tenant("named", [], allow("aps:DescribeScraper", f"scraper/{scraper_id}"))
    for amp, is_shown in [(owner, True), (named, True), (reader, False), (full, False)]:
        shown = amp.describe_scraper(scraperId=scraper_id)["scraper"]["scrapeConfiguration"]["configurationBlob"]
        assert (TOKEN.encode() in shown) == is_shown, shown
    records = call("/api/v1/audit?action=aps:CreateScraper&decision=allowed")
    assert [record["target"] for record in records] == [{"scraper": scraper_id, "source": "lab", "workspace": own}], records
    log = json.dumps(call("/api/v1/audit?limit=1000"))
    assert TOKEN not in log and base64.b64encode(configuration["configurationBlob"]).decode()[:40] not in log


def before_backup() -> None:
    amp = client(URLS[0], root_key())
    for workspace in ("default", amp.create_workspace()["workspaceId"]):
        amp.create_scraper(**scraper(workspace, alias="kept", tags={"team": "x"}))


def after_restore() -> None:
    amp = client(URLS[0], root_key())
    restored = amp.list_scrapers()["scrapers"]
    assert len({one["scraperId"] for one in restored}) == 3, restored
    assert "scrapers_paused" in json.dumps(eventually("a status", lambda: call("/cluster/status")["problems"]))
    for one in restored:
        described = amp.describe_scraper(scraperId=one["scraperId"])["scraper"]
        assert described["status"]["statusCode"] != "ACTIVE" and "paused" in described["statusReason"], described
        assert (described["alias"], described["tags"], described["scrapeConfiguration"]) == ("kept", {"team": "x"}, blob("first"))
    assert Exporter.scrapes == 0
    workspaces = {one["scraperId"]: one["destination"]["ampConfiguration"]["workspaceArn"].split("/")[1] for one in restored}
    for scraper_id, workspace in workspaces.items():
        assert pools(workspace) == []
        amp.update_scraper(scraperId=scraper_id)
        amp.get_waiter("scraper_active").wait(scraperId=scraper_id)
        eventually("samples arrive", lambda workspace=workspace: values(workspace, "answer") == ["42"])


def main() -> None:
    bound(400)
    parts = {"lifecycle": lifecycle, "access": access_control, "before_backup": before_backup, "after_restore": after_restore}
    with ThreadingHTTPServer(("127.0.0.1", PORT), Exporter) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            parts[os.environ["PART"]]()
        finally:
            server.shutdown()
    print("ok")


main()
