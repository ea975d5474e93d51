"""Receivers that fail for a while, limit their rate, hang, reject a message, or point at a node's RPC port.

usage: receiver_failures.py URL; the node's RPC port follows its HTTP port
"""

import sys
import threading
import urllib.parse

import common
import sinks

SECRET = "hunter2"


def main():
    common.bound(300)
    node = sys.argv[1]
    api = f"{node}/workspaces/default/alertmanager"
    release = threading.Event()

    def attempts(name):
        return [request for request in sink.received if request["path"].split("/")[1] == name]

    def respond(request):
        name = request["path"].split("/")[1]
        count = len(attempts(name))
        if name == "hangs" or (name == "slow" and count == 1):
            release.wait()
        if name == "slack":
            return 200, "application/json", '{"ok": false, "error": "channel_not_found"}'
        failures = {"flaky": [500, 503], "pagerduty": [429], "limited": [429]}.get(name, [])
        return failures[count - 1] if count <= len(failures) else 200, "text/plain", SECRET

    sink = sinks.Sink(sinks.Http, respond)
    url = f"http://{sink.address}"
    webhooks = [{"url": f"{url}/{name}/{SECRET}"} for name in ["hangs", "flaky", "limited", "healthy"]]
    webhooks.append({"url": f"{url}/slow/{SECRET}", "timeout": "1s"})
    webhooks.append({"url": f"http://localhost:{urllib.parse.urlsplit(node).port + 1}/{SECRET}"})
    receiver = {
        "name": "failing",
        "webhook_configs": webhooks,
        "pagerduty_configs": [{"url": f"{url}/pagerduty", "routing_key": SECRET}],
        "slack_configs": [{"api_url": f"{url}/slack/{SECRET}"}],
    }
    route = {"receiver": "failing", "group_by": ["alertname"], "group_wait": "0s", "group_interval": "1h"}
    sinks.load(node, {"route": route, "receivers": [receiver]}, {})
    sinks.post_alerts(api, [{"labels": {"alertname": "Failing"}}])

    # Alertmanager does not retry a 429 of a webhook.
    want = {"hangs": 1, "flaky": 3, "limited": 2, "healthy": 1, "slow": 2, "pagerduty": 2, "slack": 1}
    common.eventually("all attempts are made", lambda: all(len(attempts(name)) >= count for name, count in want.items()))
    release.set()
    assert {name: len(attempts(name)) for name in want} == want
    assert len({request["headers"]["x-notification-id"] for request in attempts("flaky")}) == 1

    errors = ["channel_not_found", "unexpected status code 429", "the RPC ports of the nodes are always denied"]
    history = f"{api}/api/v2/history"
    common.eventually("the history has the errors", lambda: all(error in (sinks.get(history) or "") for error in errors))
    for page in [history, f"{api}/api/v2/status", f"{node}/metrics"]:
        assert SECRET not in sinks.get(page), page


if __name__ == "__main__":
    main()
