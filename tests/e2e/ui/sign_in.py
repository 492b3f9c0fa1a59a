"""Signs in to the web UI of two managers, and through oidc-provider-mock. Runs on the leader.

Usage: sign_in.py SWARMCTL FOLLOWER_ADDRESS"""

import base64
import datetime
import hashlib
import os
import secrets
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import httpx
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from oidc_provider_mock import run_server_in_thread

UI = "https://localhost:8443"
PASSWORD = "correct horse battery"
TIMEOUT_SECONDS = 60


def run(arguments, input=None):
    environment = dict(os.environ)
    if "--context" in arguments:
        del environment["SWARM_HOST"]
    return subprocess.run([sys.argv[1], *arguments.split()], input=input, env=environment, text=True, capture_output=True)


def ctl(arguments, input=None):
    result = run(arguments, input)
    assert result.returncode == 0, f"{arguments}: {result.stderr}"
    return result.stdout.strip()


def eventually(description, check):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            if check():
                return
        except httpx.TransportError as error:
            print(error, file=sys.stderr)
        assert time.monotonic() < deadline, description
        time.sleep(0.2)


class Browser:
    """A visitor of one manager. It trusts only the admin's certificate, unless `verify` is false."""

    def __init__(self, url=UI, verify=True):
        self.url = url
        self.http = httpx.Client(verify=verify and ssl.create_default_context(cafile="ui.pem"), timeout=TIMEOUT_SECONDS)
        self.key = "1"

    def get(self, path):
        return self.http.get(self.url + path, headers={"x-swarm-page": self.key})

    def post(self, path, fields, origin=None):
        return self.http.post(self.url + path, data=fields, headers={"x-swarm-page": self.key, "origin": origin or self.url})

    def sign_in(self, **fields):
        response = self.post("/login", fields)
        if response.is_success:
            self.key = response.text
        return response.status_code

    def is_signed_in(self):
        return self.get("/users").status_code == 200

    def authorize(self, link, subject):
        """Follows a link to the provider, and signs in there. Returns the URL of the callback."""
        provider_page = self.http.get(link).headers["location"]
        return httpx.URL(self.http.post(provider_page, data={"sub": subject}).headers["location"])

    def get_code(self, subject):
        verifier = secrets.token_urlsafe(32)
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest()).decode().rstrip("=")
        return {"code": self.authorize(f"{UI}/login/sso?challenge={challenge}", subject).params["code"], "verifier": verifier}


def create_certificate():
    """Writes the certificate for localhost to ui.pem, and returns it with its key."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name.from_rfc4514_string("CN=localhost")
    now, day = datetime.datetime.now(datetime.timezone.utc), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), now - day, now + 90 * day)
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName("localhost")]), critical=False)
    pem = builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()
    Path("ui.pem").write_text(pem)
    return pem + key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()


def test_passwords(follower_url):
    assert "not found" in run("ui enable --certificate-secret ui localhost").stderr
    ctl("secret create ui -", create_certificate())
    link = ctl("ui enable --certificate-secret ui localhost")
    assert link.startswith(f"{UI}/login/invitation#"), link

    admin = Browser()
    eventually("the UI has the admin's certificate", lambda: admin.get("/").status_code == 401)
    assert admin.sign_in(invitation=link.split("#")[1], password=PASSWORD) == 200

    invitation = {"name": "ann", "role": "viewer"}
    assert admin.post("/users/invite", invitation, origin="https://localhost").status_code == 403
    link = admin.post("/users/invite", invitation).text

    browsers = [Browser(), Browser(follower_url, verify=False)]
    eventually("the follower serves the UI", lambda: browsers[1].get("/").status_code == 401)
    assert browsers[0].sign_in(invitation=link.split("#")[1], password=PASSWORD) == 200
    assert browsers[1].sign_in(user="ann", password="wrong") == 403
    assert browsers[1].sign_in(user="ann", password=PASSWORD) == 200
    assert browsers[1].post("/users/reset", {"name": "admin"}).status_code == 403

    assert all(browser.is_signed_in() for browser in browsers)
    ctl("user rm ann")
    eventually("the sessions end", lambda: not any(browser.is_signed_in() for browser in browsers))
    eventually("the sign-ins are audited", lambda: any("sign_in" in line and "user ann" in line for line in ctl("audit").splitlines()))


def test_people(issuer):
    httpx.put(f"{issuer}/users/bob", json={"groups": ["shop"], "email": "bob@example.com", "email_verified": True}).raise_for_status()
    ctl(f"sso set corp --issuer {issuer} --client-id swarm --client-secret-file - --rule role=operator,stack=shop,groups=shop", "secret")

    browser = Browser()
    assert browser.sign_in(**browser.get_code("stranger")) == 403
    assert browser.sign_in(code=browser.get_code("bob")["code"], verifier=secrets.token_urlsafe(32)) == 403
    code = browser.get_code("bob")
    assert browser.sign_in(**code) == 200
    assert "corp:bob@example.com" in browser.get("/users").text
    assert Browser().sign_in(**code) == 403

    devices = [Browser(), Browser()]
    assert [device.sign_in(**device.get_code("bob")) for device in devices] == [200, 200]
    assert ctl("user ls").count("corp:bob@example.com") == 1
    browser.post("/logout", {}).raise_for_status()
    sessions = [line.split()[0] for line in ctl("client ls").splitlines() if "corp:bob" in line]
    assert len(sessions) == 2 and all(device.is_signed_in() for device in devices)
    ctl(f"client rm {sessions[0]}")
    eventually("all of the person's sessions end", lambda: not any(device.is_signed_in() for device in devices))

    command = [sys.argv[1], "context", "login", "--no-open", "--ca-file", "ui.pem", "bob", UI]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as login:
        try:
            callback = browser.authorize(login.stderr.readline().split()[-1], "bob")
            browser.http.get(callback, follow_redirects=True).raise_for_status()
            assert login.wait(TIMEOUT_SECONDS) == 0, login.stderr.read()
        finally:
            login.kill()


def job_token(issuer, audience):
    """Returns an ID token of the provider that has the claims of a CI job."""
    httpx.put(f"{issuer}/users/pipeline", json={"repository_id": "7"}).raise_for_status()
    query = {"client_id": audience, "redirect_uri": "https://ci.test/", "response_type": "code", "scope": "openid"}
    callback = httpx.post(f"{issuer}/oauth2/authorize", params=query, data={"sub": "pipeline"}).headers["location"]
    form = {"grant_type": "authorization_code", "code": httpx.URL(callback).params["code"], "redirect_uri": query["redirect_uri"]}
    return httpx.post(f"{issuer}/oauth2/token", data=form, auth=(audience, "secret")).json()["id_token"]


def test_jobs(issuer):
    ctl(f"sso set ci --issuer {issuer} --audience jobs --rule role=viewer,repository_id=7")
    login = f"context login --token-file - --ca-file ui.pem job {UI}"
    assert "InvalidAudience" in run(login, job_token(issuer, "swarm")).stderr

    token = job_token(issuer, "jobs")
    ctl(login, token)
    assert "already used" in run(login, token).stderr


def main():
    ctl("cluster update --remote-api on")
    test_passwords(f"https://{sys.argv[2]}:8443")
    with run_server_in_thread() as provider:
        issuer = f"http://127.0.0.1:{provider.server_port}"
        test_people(issuer)
        test_jobs(issuer)

    # The provider is down now.
    for context in ("bob", "job"):
        eventually(f"the certificate of {context} works", lambda: run(f"--context {context} node ls").returncode == 0)
        assert run(f"--context {context} user invite --role admin eve").returncode != 0
    ctl("sso rm corp")
    eventually("the certificate is revoked", lambda: run("--context bob node ls").returncode != 0)


if __name__ == "__main__":
    for variable in [name for name in os.environ if name.lower().endswith("_proxy") or name == "SWARM_LAB"]:
        del os.environ[variable]
    os.environ["AUTHLIB_INSECURE_TRANSPORT"] = "1"
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        os.environ["SWARM_CONFIG"] = f"{directory}/config"
        main()
