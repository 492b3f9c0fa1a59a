"""Uses the web page as people do, in Chromium: browser.py CHROMIUM SCENARIO ADDRESS [FILE].

Prints what it wants done to the cluster. Fails with what it did not see."""

import re
import ssl
import sys
import threading
from urllib.parse import urlencode

from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect, sync_playwright

# Elections, pulls and lost nodes take their time on a busy machine.
PATIENCE = 60_000
DESK = {"width": 1280, "height": 800}
PHONE = {"width": 390, "height": 844}
# More than any page has.
STOPS = 200
# What would be a script if a page took it for more than text.
EVIL = "<img src=x onerror=alert(1)>"
# Pages that are open at the same time while their cost is measured, and loads of a page.
OPEN = 100
LOADS = 15


def wish(what):
    print(what, flush=True)


def check(page):
    """No serious fault for people who cannot see or point well: on a phone at night, at a desk by day."""
    for size, scheme in ((PHONE, "dark"), (DESK, "light")):
        page.set_viewport_size(size)
        page.emulate_media(color_scheme=scheme, reduced_motion="reduce")
        found = Axe().run(page).response["violations"]
        serious = [fault for fault in found if fault["impact"] in ("serious", "critical")]
        told = [(fault["id"], [node["html"][:200] for node in fault["nodes"][:3]]) for fault in serious]
        assert not told, f"{page.url}, {scheme}, {size['width']}: {told}"
        is_wide = page.evaluate("document.documentElement.scrollWidth > innerWidth")
        assert not is_wide, f"{page.url} is wider than {size['width']}"


def press(page, *names):
    """Goes to links and buttons of these names by the keyboard, and presses each."""
    named = "(document.activeElement.ariaLabel ?? document.activeElement.textContent).trim()"
    for name in names:
        stops = (page.keyboard.press("Tab") or page.evaluate(named) for _ in range(STOPS))
        assert name in stops, f"{page.url}: the keyboard does not lead to {name}"
        if page.evaluate("document.activeElement.nodeName") == "A":
            with page.expect_navigation():
                page.keyboard.press("Enter")
        else:
            page.keyboard.press("Enter")


def use(page, address):
    """Sees tasks move, follows a log, types in a terminal."""
    page.goto(address)
    blocks = page.locator(".map .node .t.running[data-slot^='talker.']")
    expect(blocks).to_have_count(3)
    check(page)
    lost = page.locator(".node", has=page.get_by_role("link", name="w2", exact=True))
    expect(lost.locator(".t.running")).to_have_count(1)
    wish("cut w2")
    expect(lost.locator("strong.bad").first).to_contain_text("down")
    expect(blocks).to_have_count(3)

    page.get_by_role("link", name="Services").click()
    check(page)
    page.get_by_role("link", name="talker").first.click()
    expect(page.locator(".log pre")).to_contain_text(EVIL)
    page.get_by_text("Settings").click()
    expect(page.locator("#settings pre")).to_contain_text(f'"note": "{EVIL}"')
    check(page)
    page.get_by_role("button", name="Scale…").click()
    page.get_by_label("Number of tasks").fill("2")
    page.get_by_role("button", name="Scale", exact=True).click()
    expect(page.locator("#head")).to_contain_text("2/2")
    page.locator("#tasks tbody tr", has_text="Running").get_by_role("link").first.click()
    page.get_by_role("button", name="Open a shell").click()
    screen = page.locator(".screen .xterm-rows")
    expect(screen).to_be_visible()
    page.keyboard.type("echo $((6 * 7))\n")
    expect(screen).to_contain_text("42")
    check(page)
    page.keyboard.type("exit\n")
    expect(page.locator("#terminal")).to_contain_text("ended with 0")
    for name in ("Events", "Usage"):
        page.get_by_role("link", name=name).click()
        expect(page.get_by_role("heading", name=name, exact=True)).to_be_visible()
        check(page)


def plan(page, file):
    page.get_by_role("textbox", name="Compose file").fill(file)
    page.get_by_role("textbox", name="Compose file").focus()
    press(page, "Show the plan")


def carry_out(page):
    # The key for the next button passes one that cannot be pressed yet.
    expect(page.get_by_role("button", name="Deploy", exact=True)).to_be_enabled()
    press(page, "Deploy")


def deploy(page, address):
    """Makes a stack, changes it and its node: by the keyboard alone, but for the text of the file."""
    page.goto(address)
    expect(page.locator(".node").first).to_be_visible()
    press(page, "Deploy")
    shown = page.locator("#plan")
    page.get_by_label("Name").fill("shop")
    file = "services:\n  web:\n    image: busybox\n    command: sleep 1000\n    stop_grace_period: 1s\n    replicas: 2\n"
    plan(page, file)
    expect(shown).to_contain_text("line 6: services.web.replicas")
    marked = "document.activeElement.value.slice(document.activeElement.selectionStart, document.activeElement.selectionEnd)"
    assert page.evaluate(marked) == "    replicas: 2"
    check(page)
    file = file.replace("replicas: 2", "deploy: {replicas: 2}")
    plan(page, file)
    expect(shown).to_contain_text("shop_web.2")
    carry_out(page)
    expect(shown).to_contain_text("Creating service shop_web")
    plan(page, file.replace("replicas: 2", "replicas: 3"))
    expect(shown).to_contain_text("shop_web.3")
    carry_out(page)
    expect(shown).to_contain_text("Updating service shop_web")

    press(page, "Services", "web")
    head = page.locator("#head")
    expect(head).to_contain_text("3/3")
    press(page, "Roll back…", "Roll back")
    expect(head).to_contain_text("2/2")
    task = page.get_by_role("link", name="shop_web.1").first
    former = task.get_attribute("href")
    press(page, "Restart…", "Restart")
    expect(task).not_to_have_attribute("href", former)
    expect(head).to_contain_text("2/2")

    press(page, "Map", "w1", "Drain…", "Drain")
    expect(head).to_contain_text("drained")
    press(page, "Map")
    other = page.locator(".node", has=page.get_by_role("link", name="m1", exact=True))
    expect(other.locator(".t.running")).to_have_count(2)


def stay(page, address):
    """Looks on while managers end, and is told how old that is which it sees."""
    page.goto(address)
    expect(page.locator("#fresh")).to_be_visible()
    wish("end the leader")
    expect(page.get_by_role("link", name="late").first).to_be_visible()
    expect(page.locator("#fresh")).to_be_visible()
    wish("end another manager")
    expect(page.locator("#old")).to_have_text(re.compile(r"What you see is \d+ s old"))
    wish("start it again")
    expect(page.locator("#old")).to_be_hidden()


def enter(page, address, file):
    page.goto(address)
    check(page)
    page.get_by_label("File of the client").set_input_files(file)
    page.get_by_role("button", name="Log in").click()
    expect(page.locator(".node").first).to_contain_text("m1")


def log_in(page, address, file):
    """Comes in with a client's file, and is sent away."""
    enter(page, address, file)
    page.get_by_role("button", name="Log out").click()
    expect(page.get_by_label("File of the client")).to_be_visible()
    enter(page, address, file)
    page.locator(".node a").first.click()
    page.get_by_role("button", name="Drain…").click()
    page.get_by_role("button", name="Drain", exact=True).click()
    expect(page.locator("#said")).to_contain_text("role viewer")
    wish("revoke guest")
    expect(page.get_by_label("File of the client")).to_be_visible()


def measure(page, address, file):
    """Prints how soon pages are painted, then keeps many open until its input ends."""
    enter(page, address, file)
    painted = "performance.getEntriesByName('first-contentful-paint')[0]?.startTime ?? 0"
    for path, name in (("", "map"), ("services", "services")):
        times = []
        while len(times) < LOADS:
            page.goto(address + path)
            # The page's policy forbids what playwright would wait with.
            for _ in range(PATIENCE // 20):
                if time := page.evaluate(painted):
                    break
                page.wait_for_timeout(20)
            assert time, "nothing was painted"
            times.append(time)
        wish(f"first paint: {name}\tms\t{','.join(f'{time:.0f}' for time in times)}")
    cookie = "; ".join(f"{one['name']}={one['value']}" for one in page.context.cookies())
    state = page.locator("#live").get_attribute("data-state")
    page.goto("about:blank")
    host, port = address.split("/")[2].split(":")
    query = urlencode({"page": "/services", "state": state})
    request = f"GET /live?{query} HTTP/1.1\r\nHost: {host}:{port}\r\nCookie: {cookie}\r\n\r\n"
    for _ in range(OPEN):
        threading.Thread(target=look, args=(host, int(port), request), daemon=True).start()
    wish("look")
    sys.stdin.read()


def look(host, port, request):
    import socket

    # The cluster's own root has signed it, and nothing secret is asked for.
    tls = ssl._create_unverified_context()
    with tls.wrap_socket(socket.create_connection((host, port)), server_hostname=host) as stream:
        stream.sendall(request.encode())
        while stream.recv(1 << 20):
            pass


SCENARIOS = {
    "use": use,
    "deploy": deploy,
    "stay": stay,
    "log in": log_in,
    "measure": measure,
}


def main():
    browser, scenario, address, *more = sys.argv[1:]
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=browser, args=["--no-sandbox"])
        page = chromium.new_context(ignore_https_errors=True, viewport=DESK).new_page()
        page.set_default_timeout(PATIENCE)
        expect.set_options(timeout=PATIENCE)
        errors = []
        page.on("pageerror", lambda error: errors.append(error))
        # Pages open none: it is a script that should have been text.
        page.on("dialog", lambda dialog: errors.append(dialog.message) or dialog.dismiss())
        SCENARIOS[scenario](page, address, *more)
        assert not errors, errors
        chromium.close()


main()
