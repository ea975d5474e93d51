"""vmagent writes with an assumed role, and awscurl reads the samples. Each leaves one x-amz-* header unsigned.

usage: vmagent_awscurl.py URL, with the root's key in the environment; VMAGENT and AWSCURL name the programs, PORT is vmagent's
"""
import json
import os
import subprocess
import sys
import tempfile
import urllib.request

import common

ACCOUNT = "arn:aws:iam::000000000000"


def awscurl(env, key, *arguments):
    line = [os.environ["AWSCURL"], "--service=aps", "--region=us-east-1", f"--access_key={key[0]}", f"--secret_key={key[1]}", *arguments]
    return json.loads(subprocess.run(line, env=env, capture_output=True, text=True, check=False).stdout)


def main():
    common.bound(120)
    url, agent_address = sys.argv[1], f"127.0.0.1:{os.environ['PORT']}"
    # The user may only query, so every stored sample was written with the role.
    key = common.user(url, "agent", ["AmazonPrometheusQueryAccess"])
    statement = {"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": f"{ACCOUNT}:user/agent"}}
    common.access(url, "create-role", name="writer", trust=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    common.access(url, "attach-policy", holder={"kind": "role", "name": "writer"}, policy="AmazonPrometheusRemoteWriteAccess")
    api = f"{url}/workspaces/default/api/v1"
    aws = {"useSigv4": "true", "region": "us-east-1", "accessKey": key[0], "secretKey": key[1]}
    aws |= {"roleARN": f"{ACCOUNT}:role/writer", "stsEndpoint": url, "ec2Endpoint": url}
    with tempfile.TemporaryDirectory() as home:
        env = {"HOME": home, "PATH": "/usr/bin:/bin", "AWS_EC2_METADATA_DISABLED": "true"}
        line = [os.environ["VMAGENT"], f"-httpListenAddr={agent_address}", f"-remoteWrite.url={api}/remote_write", "-loggerLevel=WARN"]
        agent = subprocess.Popen(line + [f"-remoteWrite.aws.{name}={value}" for name, value in aws.items()], env=env, cwd=home)
        try:

            def imported():
                assert agent.poll() is None, "vmagent has ended"
                try:
                    return urllib.request.urlopen(f"http://{agent_address}/api/v1/import/prometheus", b'pushed{by="vmagent"} 7\n')
                except OSError:
                    return None

            common.eventually("vmagent takes a sample", imported)
            found = common.eventually("the sample is stored", lambda: awscurl(env, key, f"{api}/query?query=pushed")["data"]["result"], 30)
        finally:
            agent.kill()
            agent.wait()
        assert found[0]["metric"]["by"] == "vmagent" and found[0]["value"][1] == "7", found
        form = ["-X", "POST", "-H", "Content-Type: application/x-www-form-urlencoded", "-d", "query=sum(pushed)", f"{api}/query"]
        assert awscurl(env, key, *form)["data"]["result"][0]["value"][1] == "7"
        assert "does not match" in awscurl(env, (key[0], "guessed"), *form)["message"]
    print("ok")


main()
