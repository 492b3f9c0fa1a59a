"""End-to-end tests for the web UI in Chromium.

Usage: browser.py CHROMIUM SCENARIO ADDRESS [FILE]

Prints cluster commands to stdout for the test harness to execute. Exits with an error if an expectation fails."""

import re
import ssl
import subprocess
import sys
import threading
from pathlib import Path
from urllib.parse import urlencode, urljoin

from axe_playwright_python.base import AXE_SCRIPT
from playwright.sync_api import expect, sync_playwright

# Leader elections, image pulls and node failure detection can be slow on a loaded machine.
TIMEOUT_MS = 60_000
PASSWORD = "correct horse battery"
DESKTOP = {"width": 1280, "height": 800}
PHONE = {"width": 390, "height": 844}
# Upper bound on the number of tab stops in a page.
MAX_TAB_STOPS = 200
# Executes a script if rendered without HTML escaping.
XSS_PAYLOAD = "<img src=x onerror=alert(1)>"
# Summarizes the results in the page, because transferring all of them takes longer than the checks.
VIOLATIONS_JS = """async () => (await axe.run({resultTypes: ["violations"], selectors: false, preload: false})).violations
    .filter((item) => ["serious", "critical"].includes(item.impact))
    .map((item) => [item.id, item.nodes.slice(0, 3).map((node) => node.html.slice(0, 200))])"""
# Benchmark parameters: concurrent event streams, and load time samples per page.
CONCURRENT_STREAMS = 100
LOAD_SAMPLES = 15


def notify_harness(message):
    print(message, flush=True)


def check_layout(page, size, scheme):
    """Asserts that there are no serious accessibility violations or horizontal overflow."""
    page.set_viewport_size(size)
    page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
    if not page.evaluate("'axe' in window"):
        page.evaluate(AXE_SCRIPT)
    summary = page.evaluate(VIOLATIONS_JS)
    assert not summary, f"{page.url}, {scheme}, {size['width']}: {summary}"
    overflows = page.evaluate("document.documentElement.scrollWidth > innerWidth")
    assert not overflows, f"{page.url} is wider than {size['width']}"


def check_accessibility(page):
    check_layout(page, PHONE, "dark")
    check_layout(page, DESKTOP, "light")


def click(page, *names):
    """Clicks each named link or button."""
    for name in names:
        page.get_by_role("link", name=name, exact=True).or_(page.get_by_role("button", name=name, exact=True)).first.click()


def press(page, *names):
    """Tabs to each named link or button and activates it with Enter."""
    focused_name_js = "(document.activeElement.ariaLabel ?? document.activeElement.textContent).trim()"
    for name in names:
        stops = (page.keyboard.press("Tab") or page.evaluate(focused_name_js) for _ in range(MAX_TAB_STOPS))
        assert name in stops, f"{page.url}: {name} is not reachable by keyboard"
        if page.evaluate("document.activeElement.nodeName") == "A":
            with page.expect_navigation():
                page.keyboard.press("Enter")
        else:
            page.keyboard.press("Enter")


def test_live_views(page, address):
    """Tests task rescheduling on the map, log streaming and the terminal."""
    page.goto(address)
    page.get_by_role("link", name="Cluster", exact=True).click()
    blocks = page.locator(".map .node .task.running[data-slot^='logger.']")
    expect(blocks).to_have_count(3)
    check_accessibility(page)
    worker = page.locator(".node", has=page.get_by_role("link", name="w2", exact=True))
    expect(worker.locator(".task.running")).to_have_count(1)
    notify_harness("partition-w2")
    expect(worker.locator("strong.danger").first).to_contain_text("down")
    expect(blocks).to_have_count(3)

    click(page, "Applications", "Services")
    check_accessibility(page)
    page.get_by_role("link", name="logger").first.click()
    click(page, "Logs")
    expect(page.locator(".log-panel pre")).to_contain_text(XSS_PAYLOAD)
    click(page, "Inspect")
    expect(page.locator("#settings pre")).to_contain_text(f'"note": "{XSS_PAYLOAD}"')
    check_accessibility(page)
    click(page, "Overview", "Scale…")
    page.get_by_label("Number of tasks").fill("2")
    page.get_by_role("button", name="Scale", exact=True).click()
    expect(page.locator("#overview")).to_contain_text("2/2")
    # Hold back the terminal's script until after the click, which must not be lost.
    held_requests = []
    page.route("**/assets/terminal.js*", lambda route: held_requests.append(route))
    with page.expect_request("**/assets/terminal.js*"):
        page.locator("#tasks tbody tr", has_text="Running").get_by_role("link").first.click()
    page.get_by_role("button", name="Open shell").click()
    held_requests.pop().continue_()
    screen = page.locator(".screen .xterm-rows")
    expect(screen).to_be_visible()
    page.keyboard.type("echo $((6 * 7))\n")
    expect(screen).to_contain_text("42")
    check_accessibility(page)
    page.keyboard.type("exit\n")
    expect(page.locator("#terminal")).to_contain_text("shell exited with code 0")
    expect(screen).to_contain_text("42")
    for area, name in (("Monitoring", "Events"), ("Cluster", "Usage")):
        click(page, area, name)
        expect(page.get_by_role("heading", name=name, exact=True)).to_be_visible()
        check_accessibility(page)
    with page.expect_response("**/panel/usage?range=10m"):
        page.get_by_label("Time range").select_option("10m")
    expect(page.locator(".x-axis").first).to_contain_text("10 min")
    page.get_by_role("slider", name="Memory over time").first.press("Home")
    expect(page.get_by_role("tooltip")).to_have_text(re.compile(r"B at \d+:\d+"))
    check_service_history(page)


def check_service_history(page):
    """Checks the charts and failures of a routed service whose second version was rolled back."""
    click(page, "Applications", "shop", "History")
    expect(page.locator("#failures pre").first).to_have_text(XSS_PAYLOAD)
    expect(page.locator("[data-load^='/panel/versions'] pre")).to_have_text(XSS_PAYLOAD)

    def chart(title):
        return page.locator(".chart", has=page.get_by_role("slider", name=f"{title} over time"))

    click(page, "Metrics")
    page.get_by_label("Time range").select_option("7d")
    expect(page.locator(".x-axis").first).to_contain_text("7 d")
    expect(chart("Requests")).to_contain_text(re.compile(r"peak [\d.]*[1-9][\d.]*/s"))
    expect(chart("Errors")).to_contain_text("peak")
    expect(chart("Latency (p95)")).to_contain_text(re.compile(r"peak [\d.]+ m?s"))
    expect(chart("Memory per task")).to_contain_text(re.compile(r"B of 67\.1\d* MB"))
    expect(chart("Restarts").locator(".marks .failed")).to_have_count(1)
    check_accessibility(page)


def preview_changes(page, file):
    page.get_by_label("Contents of compose.yaml").fill(file)
    press(page, "Preview changes")


def test_deploy(page, address):
    """Deploys and updates a stack and drains a node, using keyboard navigation except to fill in the form."""
    page.goto(address)
    expect(page.locator("main")).to_contain_text("No applications yet")
    press(page, "Deploy a stack")
    output = page.locator("#preview")
    page.get_by_label("Stack name").fill("shop")
    file = "services:\n  web:\n    image: busybox\n    command: sleep 1000\n    stop_grace_period: 1s\n    replicas: 2\n"
    preview_changes(page, file)
    expect(page.get_by_role("alert")).to_contain_text("line 6: services.web.replicas")
    selection_js = "document.activeElement.value.slice(document.activeElement.selectionStart, document.activeElement.selectionEnd)"
    assert page.evaluate(selection_js) == "    replicas: 2"
    check_accessibility(page)
    file = file.replace("replicas: 2", "deploy: {replicas: 2}")
    preview_changes(page, file)
    expect(output).to_contain_text("shop_web.2")
    press(page, "Deploy")
    expect(page.locator("#toast")).to_contain_text("Deployed revision 1")
    expect(page.get_by_role("link", name="Edit")).to_be_visible()
    press(page, "Edit")
    preview_changes(page, file.replace("replicas: 2", "replicas: 3"))
    expect(output).to_contain_text("shop_web.3")
    press(page, "Deploy")
    expect(page.locator("#toast")).to_contain_text("Deployed revision 2")

    press(page, "web")
    overview = page.locator("#overview")
    expect(overview).to_contain_text("3/3")
    press(page, "Roll back…", "Roll back")
    expect(overview).to_contain_text("2/2")
    task = page.get_by_role("link", name="shop_web.1").first
    previous_href = task.get_attribute("href")
    press(page, "Restart…", "Restart")
    expect(task).not_to_have_attribute("href", previous_href)
    expect(overview).to_contain_text("2/2")

    press(page, "Cluster", "w1", "Drain…", "Drain")
    expect(overview).to_contain_text("drained")
    press(page, "Cluster")
    manager = page.locator(".node", has=page.get_by_role("link", name="m1", exact=True))
    expect(manager.locator(".task.running")).to_have_count(2)


def test_failover(page, address):
    """Tests that updates continue after leader failover and that the page reports stale data after quorum loss."""
    page.goto(address)
    click(page, "Cluster")
    expect(page.locator("#live-indicator")).to_be_visible()
    notify_harness("kill-leader")
    expect(page.get_by_role("link", name="late").first).to_be_visible()
    expect(page.locator("#live-indicator")).to_be_visible()
    notify_harness("kill-follower")
    expect(page.locator("#stale-banner")).to_have_text(re.compile(r"This data is \d+ s old"))
    start_page = page.context.new_page()
    start_page.goto(urljoin(page.url, "/"))
    expect(start_page.locator("#stale-banner")).to_be_visible()
    start_page.close()
    notify_harness("start-follower")
    expect(page.locator("#stale-banner")).to_be_hidden()


def log_in(page, address, file):
    """Signs in as the user whose invitation link is in the file NAME.link. The first call uses up the link."""
    file = Path(file)
    if file.exists():
        page.goto(f"{address}login/invitation#{file.read_text().strip().split('#')[1]}")
        file.unlink()
        expect(page.get_by_label("Name")).to_have_value(file.stem)
        page.get_by_label("New password").fill(PASSWORD)
        page.get_by_label("Repeat the password").fill(PASSWORD)
    else:
        page.goto(address)
        page.get_by_label("Name").fill(file.stem)
        page.get_by_label("Password").fill(PASSWORD)
    check_accessibility(page)
    page.get_by_role("button", name="Sign in").click()
    expect(page.get_by_role("heading", name="Applications", exact=True)).to_be_visible()


def test_login(page, address, file):
    """Tests an invitation, a password, logout, role enforcement, a second factor and the removal of the user."""
    token = Path(file).read_text().strip().split("#")[1]
    log_in(page, address, file)
    page.goto(f"{address}login/invitation#{token}")
    expect(page.get_by_role("alert")).to_contain_text("already used")
    page.goto(f"{address}servces")
    click(page, "Go to the start page")
    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    log_in(page, address, file)
    page.goto(f"data:text/html,<a href={address}>A link on another site</a>")
    click(page, "A link on another site", "Cluster", "m1")
    expect(page.locator("#overview")).to_contain_text("manager (leader)")
    expect(page.locator(".account")).to_contain_text("reader viewer")
    expect(page.locator("main button[data-action]")).to_have_count(0)
    use_second_factor(page)
    notify_harness("user rm reader")
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()


def enter_password(page):
    expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
    page.get_by_label("Name").fill("reader")
    page.get_by_label("Password").fill(PASSWORD)
    click(page, "Sign in")


def enter_code(page, code):
    page.get_by_label("Code", exact=True).fill(code)
    click(page, "Sign in")


def authenticator_code(key, time="now"):
    return subprocess.run(["oathtool", "--totp", "--base32", f"--now={time}", key], check=True, text=True, capture_output=True).stdout.strip()


def set_up_authenticator(page):
    """Completes the setup that the page shows. Returns the key and the recovery code."""
    expect(page.locator("#qr-code svg")).to_be_visible()
    check_accessibility(page)
    key = page.get_by_label("Key", exact=True).input_value()
    page.get_by_label("Code from the app").fill(authenticator_code(key))
    click(page, "Confirm")
    recovery_code = page.get_by_label("Recovery code").input_value()
    click(page, "I have saved it")
    return key, recovery_code


def use_second_factor(page):
    """Starts on the page of a node, to which the setup must return."""
    notify_harness("user require-second-factor on")
    enter_password(page)
    key, recovery_code = set_up_authenticator(page)
    expect(page.locator("#overview")).to_contain_text("manager (leader)")

    click(page, "Log out")
    enter_password(page)
    enter_code(page, authenticator_code(key, "now + 10 minutes"))
    expect(page.get_by_role("alert")).to_contain_text("The code is wrong")
    # The code of the setup cannot be used again, and that of the next step is already valid.
    enter_code(page, authenticator_code(key, "now + 30 seconds"))

    click(page, "Log out")
    enter_password(page)
    enter_code(page, recovery_code)
    assert set_up_authenticator(page)[0] != key
    click(page, "Cluster", "m1")
    expect(page.locator("#overview")).to_contain_text("manager (leader)")


def benchmark(page, address, file):
    """Prints first contentful paint times, then holds many event streams open until stdin is closed."""
    log_in(page, address, file)
    paint_time_js = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? 0"
    for path, name in (("map", "map"), ("services", "services")):
        times = []
        while len(times) < LOAD_SAMPLES:
            page.goto(address + path)
            # Poll manually because the Content Security Policy blocks Playwright's wait script.
            for _ in range(TIMEOUT_MS // 20):
                if time := page.evaluate(paint_time_js):
                    break
                page.wait_for_timeout(20)
            assert time, "no paint event was recorded"
            times.append(time)
        notify_harness(f"first paint: {name}\tms\t{','.join(f'{time:.0f}' for time in times)}")
    cookie = "; ".join(f"{item['name']}={item['value']}" for item in page.context.cookies())
    state = page.locator("#live").get_attribute("data-state")
    page.goto("about:blank")
    host, port = address.split("/")[2].split(":")
    query = urlencode({"page": "/services", "state": state})
    request = f"GET /live?{query} HTTP/1.1\r\nHost: {host}:{port}\r\nCookie: {cookie}\r\n\r\n"
    for _ in range(CONCURRENT_STREAMS):
        threading.Thread(target=consume_stream, args=(host, int(port), request), daemon=True).start()
    notify_harness("streams-open")
    sys.stdin.read()


def consume_stream(host, port, request):
    import socket

    # Skip verification: the certificate is signed by the cluster's root CA, and the requested data is not sensitive.
    tls = ssl._create_unverified_context()
    with tls.wrap_socket(socket.create_connection((host, port)), server_hostname=host) as stream:
        stream.sendall(request.encode())
        while stream.recv(1 << 20):
            pass


SCENARIOS = {
    "live-views": test_live_views,
    "deploy": test_deploy,
    "failover": test_failover,
    "login": test_login,
    "benchmark": benchmark,
}


def main(scenarios):
    browser, scenario, address, *args = sys.argv[1:]
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=browser, args=["--no-sandbox"])
        page = chromium.new_context(ignore_https_errors=True, viewport=DESKTOP).new_page()
        page.set_default_timeout(TIMEOUT_MS)
        expect.set_options(timeout=TIMEOUT_MS)
        errors = []
        page.on("pageerror", lambda error: errors.append(error))
        # The UI never opens native dialogs, so a dialog indicates script injection.
        page.on("dialog", lambda dialog: errors.append(dialog.message) or dialog.dismiss())
        scenarios[scenario](page, address, *args)
        assert not errors, errors
        chromium.close()


if __name__ == "__main__":
    main(SCENARIOS)
