"""Values that Terraform and scripts read back from the control plane: the endpoint, a limit of zero, tags and pages.

usage: amp_details.py URL, with the root's key in the environment
"""
import json
import sys

import boto3
import common
from botocore.exceptions import ClientError

RULES = b"groups:\n- name: g\n  rules:\n  - {record: r, expr: up}\n"


def client(url):
    return boto3.client("amp", endpoint_url=url, region_name="us-east-1")


def assert_token_refused(call, **arguments):
    try:
        answer = call(**arguments)
    except ClientError as error:
        answer = error.response
    assert answer.get("Error", {}).get("Code") == "ValidationException" and answer["fieldList"][0]["name"] == "nextToken", answer


def main():
    common.bound(120)
    url = sys.argv[1]
    amp = client(url)
    ws = amp.create_workspace()["workspaceId"]
    for base in (url, url.replace("127.0.0.1", "localhost")):
        endpoint = client(base).describe_workspace(workspaceId=ws)["workspace"]["prometheusEndpoint"]
        assert endpoint == f"{base}/workspaces/{ws}/", endpoint

    limits = [{"labelSet": {"team": team}, "limits": limit} for team, limit in [("a", {"maxSeries": 0}), ("b", {}), ("c", {"maxSeries": 5})]]
    amp.update_workspace_configuration(workspaceId=ws, limitsPerLabelSet=limits)
    found = amp.describe_workspace_configuration(workspaceId=ws)["workspaceConfiguration"]["limitsPerLabelSet"]
    assert found == limits, found

    def enforced():
        status, _, body = common.signed_get(f"{url}/workspaces/{ws}/usage", common.root_key())
        return status == 200 and [of["max_series"] for of in json.loads(body)["data"]["label_sets"]] == [None, None, 5]

    common.eventually("zero is no limit", enforced, 30)

    names = ["team", "team!1", "team:a", "team:a:b c"]
    for name in names:
        arn = amp.create_rule_groups_namespace(workspaceId=ws, name=name, data=RULES, tags={"a": "1"})["arn"]
        amp.tag_resource(resourceArn=arn, tags={"name": name})
        amp.untag_resource(resourceArn=arn, tagKeys=["a"])
        assert amp.list_tags_for_resource(resourceArn=arn)["tags"] == {"name": name}

    one = {"PaginationConfig": {"PageSize": 1}}
    pages = list(amp.get_paginator("list_rule_groups_namespaces").paginate(workspaceId=ws, **one))
    assert [namespace["name"] for page in pages for namespace in page["ruleGroupsNamespaces"]] == names, pages
    listed = [workspace["workspaceId"] for page in amp.get_paginator("list_workspaces").paginate(**one) for workspace in page["workspaces"]]
    assert listed == ["default", "system", ws], listed
    token = pages[0]["nextToken"]
    for garbage in ("garbage", "team!0000000000000000", token[:-1]):
        assert_token_refused(amp.list_rule_groups_namespaces, workspaceId=ws, nextToken=garbage)
        assert_token_refused(amp.list_workspaces, nextToken=garbage)
        assert_token_refused(amp.list_scrapers, nextToken=garbage)
    assert_token_refused(amp.list_workspaces, nextToken=token)
    amp.delete_rule_groups_namespace(workspaceId=ws, name=names[0])
    rest = amp.list_rule_groups_namespaces(workspaceId=ws, nextToken=token)["ruleGroupsNamespaces"]
    assert [namespace["name"] for namespace in rest] == names[1:], "a token outlives its item"
    print("ok")


main()
