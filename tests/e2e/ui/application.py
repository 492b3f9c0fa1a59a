"""Deploys an application, opens it, finds the cause of a failure in its logs, rolls it back, and restores its volume.

Usage: application.py CHROMIUM application ADDRESS BACKUP_DIRECTORY"""

import re
import time
from pathlib import Path

from playwright.sync_api import Error, expect

from browser import TIMEOUT_MS, XSS_PAYLOAD, check_accessibility, click, main

# Each request to /cgi-bin/visit adds a line to the volume, and responds with the number of lines.
COMPOSE_FILE = r"""
services:
  site:
    image: busybox
    command: [sh, -c, 'echo listening; exec httpd -f -h /www']
    configs: [{source: index, target: /www/index.html}, {source: visit, target: /www/cgi-bin/visit, mode: 0555}]
    ports: ["8090:80"]
    volumes: ["data:/data"]
    stop_signal: SIGKILL
  worker:
    image: busybox
    command: [sh, -c, 'test $$PASSWORD = right || echo "Access denied: PAYLOAD" >&2; sleep 1000']
    environment: [PASSWORD=right]
    stop_signal: SIGKILL
volumes: {data: {}}
configs:
  index: {content: Welcome}
  visit:
    content: |
      #!/bin/sh
      echo >> /data/visits
      printf 'Content-Type: text/plain\r\n\r\n'
      wc -l < /data/visits
""".replace("PAYLOAD", XSS_PAYLOAD)


def deploy(page, file, revision):
    page.get_by_label("Contents of compose.yaml").fill(file)
    click(page, "Preview changes", "Deploy")
    expect(page.locator("#toast")).to_contain_text(f"Deployed revision {revision}")
    wait_for_revision(page, revision)


def wait_for_revision(page, revision):
    click(page, "History")
    expect(page.locator(f"#revision-{revision}")).to_contain_text("succeeded")


def open_site(page):
    """Follows the link on the start page, and returns the address of the site."""
    click(page, "Applications")
    card = page.locator("#stack-notes")
    expect(card).to_contain_text("healthy")
    check_accessibility(page)
    with page.context.expect_page() as opened:
        card.get_by_role("link", name=":8090").click()
    site = opened.value
    expect(site.locator("body")).to_have_text("Welcome")
    assert site.evaluate("opener === null && document.referrer === ''"), "the site should learn nothing about the web UI"
    address = site.url
    site.close()
    return address


def find_cause(page):
    click(page, "Applications", "Logs of notes")
    lines = page.locator(".log-panel pre div")
    stdout, stderr = lines.filter(has_text="listening"), lines.filter(has_text=XSS_PAYLOAD)
    expect(stdout).to_contain_text("site.1")
    expect(stderr).to_contain_text("worker.1")
    color_js = "(element) => getComputedStyle(element).color"
    assert stderr.locator("span").evaluate(color_js) == stdout.locator("span").evaluate(color_js)
    check_accessibility(page)

    page.get_by_label("Search logs").fill("DENIED")
    expect(lines).to_have_text([re.compile("Access denied")])
    with page.expect_download() as download:
        click(page, "Download")
    assert download.value.suggested_filename == "notes.log"
    text = Path(download.value.path()).read_text()
    assert re.fullmatch(rf"\S+Z worker\.1 Access denied: {re.escape(XSS_PAYLOAD)}\n", text), text

    page.get_by_label("Time range").select_option("custom")
    with page.expect_request(re.compile("until=")) as request:
        page.get_by_label("To", exact=True).fill("2020-01-01T00:00")
    assert "denied" not in page.request.get(request.value.url).text()
    expect(lines).to_have_count(0)
    page.get_by_label("Time range").select_option(label="Last hour")
    expect(lines).to_have_count(1)


def submit_dialog(page, button, result):
    page.get_by_role("dialog").get_by_role("button", name=button, exact=True).click()
    expect(page.locator("#toast")).to_contain_text(result)


def restore_backup(page, site, directory):
    def visit():
        return int(page.request.get(f"{site}cgi-bin/visit").text())

    assert visit() == 1
    click(page, "Volumes", "Add target…")
    dialog = page.get_by_role("dialog")
    for label, value in (("Name", "nas"), ("Location", directory), ("Password", "correct horse")):
        dialog.get_by_label(re.compile(f"^{label}")).fill(value)
    dialog.get_by_role("button", name="Add target", exact=True).click()
    expect(dialog.get_by_role("alert")).to_contain_text("own disk")
    dialog.get_by_label("own disk").check()
    check_accessibility(page)
    submit_dialog(page, "Add target", "Added backup target nas")

    click(page, "Back up now…")
    submit_dialog(page, "Back up now", "Backing up notes_data")
    expect(page.get_by_role("button", name="Restore…")).to_be_visible()
    check_accessibility(page)
    wait_for_site(page, site)
    assert [visit(), visit()] == [2, 3]

    click(page, "Restore…")
    submit_dialog(page, "Restore", "Restoring notes_data")
    expect(page.locator(".properties")).to_contain_text("Restored")
    wait_for_site(page, site)
    assert visit() == 2

    click(page, "Restore…")
    dialog.get_by_label(re.compile("^New volume")).fill("rescue")
    submit_dialog(page, "Restore", "Restoring rescue")
    expect(page.get_by_role("heading", name="rescue", exact=True)).to_be_visible()


def accept_effect(page):
    click(page, "Applications", "notes", "Edit")
    page.get_by_label("Contents of compose.yaml").fill(COMPOSE_FILE.replace("data:/data", "data:/other"))
    click(page, "Preview changes")
    expect(page.locator(".notice.warning", has_text="unmounted:notes_data")).to_be_visible()

    click(page, "Deploy")
    expect(page.get_by_role("dialog")).to_contain_text("would find no volume at /data")
    check_accessibility(page)
    submit_dialog(page, "Accept and continue", "Deployed revision")


def wait_for_site(page, site):
    deadline = time.monotonic() + TIMEOUT_MS / 1000
    while True:
        try:
            return page.request.get(site, timeout=2000, fail_on_status_code=True)
        except Error:
            if time.monotonic() > deadline:
                raise
            page.wait_for_timeout(200)


def test_application(page, address, directory):
    page.goto(address)
    click(page, "Deploy a stack")
    page.get_by_label("Stack name").fill("notes")
    deploy(page, COMPOSE_FILE, 1)
    site = open_site(page)

    click(page, "notes", "Edit")
    deploy(page, COMPOSE_FILE.replace("PASSWORD=right", "PASSWORD=wrong"), 2)
    find_cause(page)
    click(page, "History", "Roll back…", "Roll back")
    expect(page.locator("#toast")).to_contain_text("Rolled back notes to revision 1")
    wait_for_revision(page, 3)
    restore_backup(page, site, directory)
    accept_effect(page)


main({"application": test_application})
