"""The AWS CLI, unmodified: what one node makes is read back through another.

usage: aws_cli.py URL URL URL, with the root's key in the environment; AWS_CLI names the program
"""
import base64
import json
import os
import subprocess
import sys
import tempfile

import common

RULES = b"groups:\n- name: g\n  rules:\n  - record: a:b\n    expr: sum(a)\n"
ALERTS = b"alertmanager_config: |\n  route:\n    receiver: r\n  receivers:\n  - name: r\n"


def environment(home, key):
    """Nothing of the machine's own settings reaches the program."""
    settings = {"AWS_ACCESS_KEY_ID": key[0], "AWS_SECRET_ACCESS_KEY": key[1], "AWS_DEFAULT_REGION": "us-east-1"}
    quiet = {"AWS_PAGER": "", "AWS_EC2_METADATA_DISABLED": "true", "AWS_MAX_ATTEMPTS": "2"}
    return {"PATH": "/usr/bin:/bin", "HOME": home, "LC_ALL": "C.UTF-8", **settings, **quiet}


def run(url, env, service, command, *arguments):
    line = [os.environ["AWS_CLI"], service, command, "--endpoint-url", url, "--output", "json", *arguments]
    return subprocess.run(line, env=env, capture_output=True, text=True, timeout=60)


def main():
    common.bound(600)
    a, b, c = sys.argv[1:]
    with tempfile.TemporaryDirectory() as home:
        env = environment(home, common.root_key())
        version = subprocess.run([os.environ["AWS_CLI"], "--version"], env=env, capture_output=True, text=True, timeout=60).stdout
        service_error = 255 if version.startswith("aws-cli/1.") else 254

        def aws(url, command, *arguments, service="amp"):
            done = run(url, env, service, command, *arguments)
            assert done.returncode == 0, (command, done.stderr)
            return json.loads(done.stdout) if done.stdout.strip() else None

        def refused(url, command, *arguments, code, env=env):
            done = run(url, env, "amp", command, *arguments)
            assert done.returncode == service_error and f"({code})" in done.stderr, (command, done)
            return done.stderr

        def file(name, data):
            path = os.path.join(home, name)
            with open(path, "wb") as out:
                out.write(data)
            return f"fileb://{path}"

        assert aws(b, "get-caller-identity", service="sts")["Arn"] == "arn:aws:iam::000000000000:root"
        made = aws(a, "create-workspace", "--alias", "cli", "--tags", "team=a")
        ws, arn = made["workspaceId"], made["arn"]
        assert aws(c, "wait", "workspace-active", "--workspace-id", ws) is None
        described = aws(b, "describe-workspace", "--workspace-id", ws)["workspace"]
        assert (described["alias"], described["tags"], described["arn"]) == ("cli", {"team": "a"}, arn), described
        assert [w["workspaceId"] for w in aws(c, "list-workspaces", "--alias", "cli")["workspaces"]] == [ws]
        aws(b, "update-workspace-alias", "--workspace-id", ws, "--alias", "renamed")
        assert [w["alias"] for w in aws(a, "list-workspaces", "--alias", "re")["workspaces"]] == ["renamed"]

        aws(c, "tag-resource", "--resource-arn", arn, "--tags", "stage=dev,owner=é")
        assert aws(a, "list-tags-for-resource", "--resource-arn", arn)["tags"] == {"team": "a", "stage": "dev", "owner": "é"}
        aws(b, "untag-resource", "--resource-arn", arn, "--tag-keys", "stage", "owner")
        assert aws(c, "list-tags-for-resource", "--resource-arn", arn)["tags"] == {"team": "a"}

        where = ("--workspace-id", ws, "--name", "rules")
        made = aws(b, "create-rule-groups-namespace", *where, "--data", file("rules", RULES), "--tags", "k=v")
        assert made["name"] == "rules" and made["tags"] == {"k": "v"}, made
        described = aws(c, "describe-rule-groups-namespace", *where)["ruleGroupsNamespace"]
        assert base64.b64decode(described["data"]) == RULES, described
        aws(a, "put-rule-groups-namespace", *where, "--data", file("rules", RULES + b"# more\n"))
        described = aws(b, "describe-rule-groups-namespace", *where)["ruleGroupsNamespace"]
        assert base64.b64decode(described["data"]) == RULES + b"# more\n", described
        assert [n["name"] for n in aws(c, "list-rule-groups-namespaces", "--workspace-id", ws)["ruleGroupsNamespaces"]] == ["rules"]
        aws(a, "delete-rule-groups-namespace", *where)
        refused(b, "describe-rule-groups-namespace", *where, code="ResourceNotFoundException")

        which = ("--workspace-id", ws)
        aws(c, "create-alert-manager-definition", *which, "--data", file("alerts", ALERTS))
        described = aws(a, "describe-alert-manager-definition", *which)["alertManagerDefinition"]
        assert base64.b64decode(described["data"]) == ALERTS, described
        aws(b, "put-alert-manager-definition", *which, "--data", file("alerts", ALERTS + b"\n"))
        described = aws(c, "describe-alert-manager-definition", *which)["alertManagerDefinition"]
        assert base64.b64decode(described["data"]) == ALERTS + b"\n", described
        aws(a, "delete-alert-manager-definition", *which)
        refused(b, "describe-alert-manager-definition", *which, code="ResourceNotFoundException")

        wrong = environment(home, (common.root_key()[0], "guessed"))
        said = refused(a, "delete-workspace", *which, code="InvalidSignatureException", env=wrong)
        assert "The request signature we calculated does not match the signature you provided" in said, said
        assert aws(b, "describe-workspace", *which)["workspace"]["status"]["statusCode"] == "ACTIVE"
        aws(c, "delete-workspace", *which)
        refused(a, "describe-workspace", *which, code="ResourceNotFoundException")
    print("ok")


main()
