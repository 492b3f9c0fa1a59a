"""Opens routes that require sign-in in Chromium, with a real identity provider. Runs on the leader.

Usage: sites.py SWARMCTL CHROMIUM TOOL_DIR LEADER_ADDRESS WORKER_ADDRESS

Prints the Cookie header of a person who may still open team.test."""

import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

from playwright.sync_api import expect, sync_playwright
from providers import CLIENT_SECRET, PASSWORD, PROVIDERS

SWARMCTL, CHROMIUM, TOOL_DIR, LEADER, WORKER = sys.argv[1:]
TIMEOUT_SECONDS = 60
UI = "https://ui.test:8443"
# The sites are in different domains. The worker serves the first, and the leader the second.
TEAM_PAGE = "https://team.test/cgi-bin/env?page=1"
GUEST_PAGE = "https://guests.example/cgi-bin/env"
RESOLVER_RULES = f"MAP team.test {WORKER}, MAP guests.example {LEADER}, MAP ui.test {LEADER}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"

# Prints the headers of a request on port 80, and accepts WebSockets on port 81.
APPLICATION = r"""
mkdir -p /www/cgi-bin && cd /www
printf '#!/bin/sh\nprintf "Content-Type: text/plain\\n\\n"\nenv\n' > cgi-bin/env
cat > socket <<'END'
#!/bin/sh
while read -r name value && [ -n "$value" ]; do
    case $name in Sec-Web[Ss]ocket-Key:) key=${value%?};; esac
done
accept=$(printf %s258EAFA5-E914-47DA-95CA-C5AB0DC85B11 "$key" | sha1sum | cut -c-40 | xxd -r -p | base64)
printf 'HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: %s\r\n\r\n' "$accept"
cat > /dev/null
END
chmod +x cgi-bin/env socket
nc -ll -p 81 -e ./socket &
exec httpd -f -p 80
"""
OPEN_SOCKET_JS = """() => new Promise((resolve, reject) => {
    window.socket = new WebSocket("wss://team.test/socket");
    socket.onopen = () => resolve();
    socket.onerror = () => reject(new Error("the WebSocket has failed"));
})"""


def run(arguments, *more, input=None):
    return subprocess.run([SWARMCTL, *arguments.split(), *more], input=input, text=True, capture_output=True)


def ctl(arguments, *more, input=None):
    result = run(arguments, *more, input=input)
    assert result.returncode == 0, f"{arguments}: {result.stderr}"
    return result.stdout.strip()


def eventually(description, check):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            if check():
                return
        except OSError:
            pass
        assert time.monotonic() < deadline, description
        time.sleep(0.2)


def status(url, address, *curl_flags):
    """Returns the status of a request that is not from the browser."""
    command = ["curl", "-sk", "-o", "/dev/null", "-w", "%{http_code}", "--connect-to", f"::{address}:", *curl_flags, url]
    return subprocess.run(command, text=True, capture_output=True).stdout


def cookie_header(page, url):
    return "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in page.context.cookies(url))


def alert(page):
    return page.get_by_role("alert")


def received_name(page):
    """Waits for the application, and returns the name that it has received."""
    expect(page.locator("body")).to_contain_text("HTTP_REMOTE_USER=")
    headers = page.locator("body").inner_text()
    assert "swarm-site" not in headers and "forged" not in headers, headers
    return re.search("HTTP_REMOTE_USER=(.*)", headers)[1]


def set_provider(provider, secret):
    ctl(f"sso set corp --issuer {provider.issuer} --client-id swarm --client-secret-file - {provider.flags}", input=secret)


def deploy(provider):
    create = "service create -q --name app --stop-signal KILL"
    team = "--route team.test,sign-in-group=staff --route team.test/socket:81,sign-in-group=staff"
    guests = "--route guests.example,sign-in-group=staff,sign-in-user=guest"
    assert "swarmctl ui enable" in run(f"{create} {guests} busybox true").stderr

    ctl("ui enable ui.test")
    set_provider(provider, "wrong")
    ctl(f"{create} {team} {guests} busybox sh -c", APPLICATION)
    eventually("the worker asks for sign-in", lambda: status(TEAM_PAGE, WORKER) == "302")
    eventually("the leader asks for sign-in", lambda: status(GUEST_PAGE, LEADER) == "302")
    eventually("the web UI responds", lambda: status(UI, LEADER) == "401")


def sign_in(new_page, provider, name):
    page = new_page()
    page.goto(TEAM_PAGE)
    page.get_by_role("button", name="Continue with single sign-on").click()
    provider.sign_in(page, name)
    return page


def test_rejections(new_page, provider):
    expect(alert(sign_in(new_page, provider, "eve"))).to_contain_text(provider.wrong_secret_reason)
    set_provider(provider, CLIENT_SECRET)

    page = sign_in(new_page, provider, "eve")
    expect(alert(page)).to_contain_text("no site admits")
    assert status(TEAM_PAGE, WORKER, "-b", cookie_header(page, TEAM_PAGE)) == "302"
    report = ctl("sso inspect corp")
    assert "corp:eve@example.com" in report and '["interns"]' in report and provider.wrong_secret_reason in report, report


def test_member(new_page, provider):
    page = sign_in(new_page, provider, "ann")
    name = received_name(page)
    assert name.startswith("corp:ann@example.com") and page.url == TEAM_PAGE, (name, page.url)
    page.evaluate(OPEN_SOCKET_JS)

    # Each node accepts the cookies, but only for their host.
    cookies = cookie_header(page, TEAM_PAGE)
    assert status(TEAM_PAGE, LEADER, "-b", cookies) == "200"
    assert status(GUEST_PAGE, LEADER, "-b", cookies) == "302"
    ticket = re.search("ticket=([^;]+)", cookies)[1]
    assert status(f"https://guests.example/.swarm/sign-in?ticket={ticket}", LEADER, "-b", cookies) == "403"

    # The second site needs no second sign-in, and the web UI stays closed.
    other_tab = page.context.new_page()
    other_tab.set_extra_http_headers({"Remote-User": "forged", "Remote_User": "forged"})
    other_tab.goto(GUEST_PAGE, wait_until="commit")
    assert received_name(other_tab) == name
    assert other_tab.goto(f"{UI}/services").status == 401

    provider.set_groups("ann", ["alumni"])
    ctl("user rm", name)
    eventually("the WebSocket is closed", lambda: page.evaluate("socket.readyState === WebSocket.CLOSED"))
    for node in (LEADER, WORKER):
        eventually("the ticket is revoked", lambda: status(TEAM_PAGE, node, "-b", cookies) == "302")
    page.goto(TEAM_PAGE)
    expect(page.get_by_role("button", name="Continue with single sign-on")).to_be_visible()


def test_guest_with_password(new_page):
    page = new_page()
    page.goto(ctl("user invite --role visitor guest"))
    page.get_by_label("New password").fill(PASSWORD)
    page.get_by_label("Repeat the password").fill(PASSWORD)
    page.get_by_role("button", name="Save and sign in").click()
    expect(page.locator("#login")).to_contain_text("You are signed in")
    assert page.goto(f"{UI}/services").status == 401

    page.goto(TEAM_PAGE)
    expect(alert(page)).to_contain_text("team.test does not admit guest")
    page.goto(GUEST_PAGE, wait_until="commit")
    assert received_name(page) == "guest"

    page.goto("https://guests.example/.swarm/sign-out")
    page.goto(GUEST_PAGE)
    page.get_by_label("Name").fill("guest")
    page.get_by_label("Password", exact=True).fill(PASSWORD)
    page.get_by_role("button", name="Sign in", exact=True).click()
    assert received_name(page) == "guest"


def test_all(provider, chromium):
    def new_page():
        context = chromium.new_context(ignore_https_errors=True)
        context.set_default_timeout(TIMEOUT_SECONDS * 1000)
        return context.new_page()

    test_rejections(new_page, provider)
    test_member(new_page, provider)
    test_guest_with_password(new_page)

    page = sign_in(new_page, provider, "bob")
    received_name(page)
    print(cookie_header(page, TEAM_PAGE))


def main():
    provider = PROVIDERS[Path(TOOL_DIR).name](Path(TOOL_DIR), f"{UI}/login/callback")
    try:
        eventually("the provider responds", lambda: urllib.request.urlopen(provider.probe_url))
        provider.configure()
        for name, groups in {"ann": ["staff", "other"], "bob": ["staff"], "eve": ["interns"]}.items():
            provider.set_groups(name, groups)
        deploy(provider)

        expect.set_options(timeout=TIMEOUT_SECONDS * 1000)
        flags = ["--no-sandbox", "--ignore-certificate-errors", f"--host-resolver-rules={RESOLVER_RULES}"]
        with sync_playwright() as playwright:
            test_all(provider, playwright.chromium.launch(executable_path=CHROMIUM, args=flags))
    finally:
        provider.process.kill()


if __name__ == "__main__":
    for variable in [name for name in os.environ if name.lower().endswith("_proxy") or name == "SWARM_LAB"]:
        del os.environ[variable]
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        os.environ["SWARM_CONFIG"] = f"{directory}/config"
        main()
