"""Visits every page with each role, and performs the actions of the object pages. The cluster is created by objects.sh.

Usage: pages.py CHROMIUM SCENARIO ADDRESS DIRECTORY

DIRECTORY contains a context file for each role. Accessibility checks are slow, so each page is checked once, with the admin's
controls. To check every page for each role at three widths and save the screenshots, which takes several minutes:

    SWARM_UI_SCREENSHOTS=/tmp/screenshots cargo test --test e2e ui::pages"""

import os
import re
from pathlib import Path
from urllib.parse import urlencode, urljoin

from playwright.sync_api import expect

import browser
from browser import DESKTOP, PHONE, XSS_PAYLOAD, check_layout, main, notify_harness

SCREENSHOT_DIR = os.environ.get("SWARM_UI_SCREENSHOTS")
LAYOUTS = ((PHONE, "dark"), ({"width": 820, "height": 1000}, "light"), ({"width": 1440, "height": 800}, "light"))
# Value of the secrets, and of a standalone container's variable.
CANARY = "hunter2"
# Buttons that change the cluster.
CONTROLS = "main :is([data-post], [data-form], [data-action], #terminal button)"

# Path, text that shows that the page has loaded, and the roles that are offered controls.
ADMIN, OPERATORS = {"admin"}, {"admin", "operator"}
PAGES = (
    ("/", "shop.test/cart", ()),
    ("/map", "shop_web", ()),
    ("/stack/shop", "shop_site", OPERATORS),
    ("/stack/shop/logs", "Download", None),
    ("/stack/shop/volumes", "shop_db", OPERATORS),
    ("/stack/shop/source", "revision", None),
    ("/stack/shop/history", "deploy", None),
    ("/stack/shop/git", "repository", None),
    ("/services", "busybox", ()),
    ("/service/shop_web", "shop_web.1", OPERATORS),
    ("/service/shop_web/logs", "Download", ()),
    ("/service/shop_web/metrics", "Memory", ()),
    ("/service/shop_web/history", "current", ()),
    ("/service/shop_web/inspect", "variable DB_PASSWORD", ()),
    ("/containers", "cache", ADMIN),
    ("/routes", "shop.test/cart", ()),
    ("/certificates", "shop.test", ADMIN),
    ("/networks", "shop_default", OPERATORS),
    ("/network/shop_default", "shop_web", ()),
    ("/network/spare", "No service uses this network", ADMIN),
    ("/volumes", "scratch", ()),
    ("/volume/shop_data", "shop_db", OPERATORS),
    ("/volume/scratch", "unmanaged", ADMIN),
    ("/backups", "shop_data", OPERATORS),
    ("/secrets", "api_token", OPERATORS),
    ("/secret/api_token", "No service uses this secret", ADMIN),
    ("/secret/shop_password", "variable DB_PASSWORD", OPERATORS),
    ("/configs", "shop_site", OPERATORS),
    ("/config/shop_site", XSS_PAYLOAD, OPERATORS),
    ("/images", "busybox", ADMIN),
    ("/registry", "swarmctl registry create", ()),
    ("/nodes", "w2", ()),
    ("/clients", "viewer", ADMIN),
    ("/users", "operator of shop", ADMIN),
    ("/audit?q=stack+shop", "Find events", ()),
    ("/notifications", "notification targets", ADMIN),
    ("/vulnerabilities", "swarmctl scan setup", ()),
    ("/trust", "every image may run", ()),
    ("/events", "shop_web", ()),
    ("/usage", "Nodes", ()),
    ("/doctor", "Run again", ()),
    ("/search?q=shop", "shop_password", ()),
)
FORM_PAGES = (("/stacks/deploy", "Preview", None), ("/stacks/follow", "Repository", None), ("/stack/shop/edit", "Preview", None))
# Pages whose path contains an ID: name, page that links to it, link text, and the last two values of PAGES.
LINKED_PAGES = (
    ("node", "/nodes", "m1", "Tasks", ADMIN),
    ("task", "/service/shop_db", "shop_db.1", "Download", OPERATORS),
    ("container", "/containers", "cache", "bridge", ADMIN),
    ("image", "/images", "busybox", "Stored on", ()),
)


def go(page, path):
    page.goto(urljoin(page.url, path))


def log_in(page, address, file):
    page.context.clear_cookies()
    page.set_viewport_size(DESKTOP)
    browser.log_in(page, address, file)


def linked_page(page, source, text):
    go(page, source)
    return page.locator("main").get_by_role("link", name=text).first.get_attribute("href")


def check_page(page, name, layouts):
    for size, scheme in layouts:
        check_layout(page, size, scheme)
        if SCREENSHOT_DIR:
            page.screenshot(path=Path(SCREENSHOT_DIR, f"{name}-{size['width']}.png"), full_page=True)


def visit_pages(page, role, linked_pages):
    """Checks the content, the controls and the accessibility of every page."""
    pages = [(re.sub(r"\W+", "-", entry[0]).strip("-") or "start", *entry) for entry in PAGES + FORM_PAGES * (role != "viewer")]
    for index, (name, path, text, roles) in enumerate(pages + linked_pages):
        go(page, path)
        is_hidden = role == "viewer" and path == "/config/shop_site"
        expect(page.locator("main")).to_contain_text("Only users who may change" if is_hidden else text)
        expect(page.locator(".object-panel:empty")).to_have_count(0)
        if roles is not None or role == "viewer":
            controls = expect(page.locator(CONTROLS), f"{role}: {path}")
            (controls.not_to_have_count if role in (roles or ()) else controls.to_have_count)(0)
        assert CANARY not in page.content() or (role, name) == ("admin", "container"), f"{role}: {path}"
        assert role != "viewer" or "sesame" not in page.content(), path
        sample = [LAYOUTS[index % len(LAYOUTS)]] if role == "admin" else []
        check_page(page, f"{role}-{name}", LAYOUTS if SCREENSHOT_DIR else sample)
    page.set_viewport_size(DESKTOP)


def check_denied(page, node_id):
    """Sends the requests of controls that are not offered to a viewer or to the operator of another stack."""
    cache = urlencode({"name": "cache", "node": node_id})
    requests = {
        "/networks/remove?name=spare": {},
        "/networks/create": {"name": "other"},
        "/secrets/update": {"name": "api_token", "data": "00"},
        "/secrets/remove?name=api_token": {},
        "/configs/create": {"name": "other", "data": "00"},
        "/backups/targets/create": {"name": "other", "url": "/mnt", "password": "other"},
        "/backups/targets/update": {"name": "nas", "url": "/mnt"},
        "/backups/targets/remove?name=nas": {},
        "/backups/restore": {"volume": "scratch", "target": "nas"},
        "/backups/create": {"volume": "scratch"},
        f"/volumes/remove?name=scratch&node={node_id}": {},
        f"/containers/stop?{cache}": {},
        "/images/prune": {"node": node_id},
        "/certificates/renew?name=shop.test": {},
        "/clients/revoke?name=admin": {},
        "/users/invite": {"name": "other", "role": "admin"},
        "/users/reset": {"name": "admin"},
        "/users/remove?name=admin": {},
        "/users/second-factor": {"required": "true"},
        "/notifications/create": {"name": "other", "url": "http://localhost", "format": "0"},
    }
    status_js = """async ([path, body]) => (await fetch(path, {
        method: body ? "POST" : "GET", body: body && new URLSearchParams(body), headers: {"x-swarm-page": pageKey()}
    })).status"""
    for path, fields in (*requests.items(), (f"/log/container/{node_id}/cache", None)):
        assert (status := page.evaluate(status_js, [path, fields])) == 403, f"{path}: {status}"
    # The cookie alone must not expose the content of a page.
    assert page.evaluate("async () => (await fetch('/panel/config/shop_site')).status") == 403


def check_late_response(page):
    """Answers two requests of a panel in reverse order."""
    load_twice_js = """async () => {
        const [panel, answers, realFetch] = [createElement("div", {"data-load": "/panel"}), [], window.fetch];
        window.fetch = () => new Promise((resolve) => answers.push(resolve));
        const [first, second] = [loadPanel(panel), loadPanel(panel)];
        window.fetch = realFetch;
        answers[1](new Response("new"));
        await second;
        answers[0](new Response("old"));
        await first;
        return panel.textContent;
    }"""
    assert page.evaluate(load_twice_js) == "new"


def starts_with(name):
    """Returns a pattern for an accessible name. A string would match any part of it, such as "Start" in "Restart"."""
    return re.compile(f"^{re.escape(name)}")


def act(page, button, result, fields=()):
    """Opens the dialog of a button, fills in and submits it, and waits for the result."""
    # A toast is visible for four seconds, which a slow machine can miss. Its text stays, so the previous one must go.
    page.locator("#toast").evaluate("(toast) => toast.replaceChildren()")
    page.locator("main").get_by_role("button", name=starts_with(button)).first.click()
    dialog = page.get_by_role("dialog")
    for label, value in dict(fields).items():
        dialog.get_by_role("textbox", name=starts_with(label)).fill(value)
    dialog.get_by_role("button").filter(has_not_text="Cancel").last.click()
    expect(page.locator("#toast, dialog [role=alert]:visible").last).to_contain_text(result)


def use_files_and_networks(page):
    """Performs the actions that the operator of a stack is offered."""
    content = page.locator("main")
    go(page, "/networks")
    act(page, "Create network", "subnet", {"Name": "shop_extra", "Subnet": "nonsense"})
    check_page(page, "dialog", LAYOUTS[:1])
    page.keyboard.press("Escape")
    act(page, "Create network", "Created network", {"Name": "shop_extra"})
    page.get_by_label("Filter the list").fill("extra")
    expect(page.locator("tbody tr:visible")).to_have_count(1)
    act(page, "Remove network shop_extra", "Removed")

    go(page, "/secrets")
    act(page, "Create secret", "Created secret", {"Name": "shop_key", "Content": CANARY})
    act(page, "Remove secret shop_key", "Removed")
    go(page, "/config/shop_site")
    act(page, "Update", "and 1 service", {"Content": "größe = 2\n"})
    expect(page.locator("pre.content")).to_have_text("größe = 2")
    expect(content).to_contain_text("Versions")

    go(page, "/volume/shop_data")
    act(page, "Back up now", "Backing up")
    act(page, "Restore", "Restoring shop_copy", {"New volume": "shop_copy"})
    check_page(page, "backup", LAYOUTS if SCREENSHOT_DIR else ())
    go(page, "/volume/shop_copy")
    expect(content).to_contain_text("succeeded")
    act(page, "Move", "Moving")
    expect(page.locator("tbody tr", has_text="move")).to_contain_text("succeeded")
    act(page, "Remove volume", "Removed")


def use_containers_and_clients(page, container_path, directory):
    """Performs the actions that require an admin."""
    go(page, container_path)
    log = page.locator(".log-panel pre div", has_text=XSS_PAYLOAD)
    expect(log).to_have_count(1)
    page.get_by_role("button", name="Open shell").click()
    page.keyboard.type("echo $((6 * 7))\n")
    expect(page.locator(".screen .xterm-rows")).to_contain_text("42")
    act(page, "Stop container", "Stopped")
    page.get_by_role("button", name=starts_with("Start container")).click()
    expect(log).to_have_count(2)
    act(page, "Stop container", "Stopped")
    act(page, "Remove container", "Removed")
    expect(page.locator("main")).to_contain_text("swarmctl run")

    go(page, "/images")
    act(page, "Prune", "on 3 nodes")
    act(page, "Pull image", "lowercase", {"Image": "Invalid"})

    go(page, "/certificates")
    act(page, "Renew certificate shop.test", "Requested a new certificate")

    go(page, "/clients")
    with page.expect_download() as download:
        act(page, "Add client", "Created client", {"Name": "anna"})
    download.value.save_as(Path(directory, "anna.dockercontext"))
    act(page, "Revoke client viewer", "Revoked")

    go(page, "/users")
    act(page, "Invite user", "Created an invitation", {"Name": "bob"})
    assert "/login/invitation#" in page.get_by_label("Invitation link").input_value()
    page.get_by_role("button", name="Done").click()
    act(page, "Remove user bob", "Removed")

    notify_harness("partition-w2")
    go(page, "/images")
    expect(page.locator(".object-panel > .notice")).to_contain_text("w2: ")
    expect(page.locator("tbody")).to_contain_text("busybox")


def find_linked_pages(page, address, directory):
    """Logs in as admin. Returns the entries of LINKED_PAGES in the format of `visit_pages`, and their paths by name."""
    if SCREENSHOT_DIR:
        os.makedirs(SCREENSHOT_DIR, exist_ok=True)
    log_in(page, address, Path(directory, "admin.link"))
    linked_pages = [(name, linked_page(page, source, link), *rest) for name, source, link, *rest in LINKED_PAGES]
    return linked_pages, {name: path for name, path, *_ in linked_pages}


def test_admin(page, address, directory):
    linked_pages, paths = find_linked_pages(page, address, directory)
    check_late_response(page)
    visit_pages(page, "admin", linked_pages)
    use_containers_and_clients(page, paths["container"], directory)


def test_restricted_roles(page, address, directory):
    linked_pages, paths = find_linked_pages(page, address, directory)
    for role in ("viewer", "operator"):
        log_in(page, address, Path(directory, f"{role}.link"))
        visit_pages(page, role, linked_pages)
        check_denied(page, paths["node"].split("/")[-1])
    use_files_and_networks(page)


main({"admin": test_admin, "restricted-roles": test_restricted_roles})
