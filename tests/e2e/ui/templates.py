"""Installs a hostile template as an admin. The catalog is created by templates.rs.

Usage: templates.py CHROMIUM templates ADDRESS DIRECTORY CATALOG_URL"""

import re
from pathlib import Path
from urllib.parse import urlencode

from playwright.sync_api import expect

from browser import check_accessibility, click, log_in, main


def find(page):
    """The texts stay text, and the logo is only an image."""
    expect(page.locator(".application")).to_have_count(5)
    page.get_by_label("Search templates").fill("onerror")
    click(page, "Search")
    expect(page.locator(".application p")).to_have_text(["<img src=x onerror=alert(1)>"])
    logo = page.locator(".application img")
    expect(logo).to_have_js_property("naturalWidth", 9)
    check_accessibility(page)
    with page.expect_download():
        logo.evaluate("image => { location.href = image.src; }")


def install(page):
    click(page, "Hostile site")
    page.get_by_label("Hostname").fill("hostile.test")
    expect(page.locator(".template-links a")).to_have_count(0)
    click(page, "Show the Compose file")
    expect(page.locator("#consent")).to_contain_text("NET_ADMIN")
    expect(page.locator("#editor")).to_have_count(0)
    check_accessibility(page)

    page.get_by_label("Allow host-access").check()
    click(page, "Show the Compose file")
    expect(page.get_by_label("Contents of compose.yaml")).to_have_value(re.compile("host: hostile.test"))
    click(page, "Preview changes", "Deploy")
    expect(page.locator(".stack-status")).to_contain_text("revision 1")


def test_templates(page, address, directory, catalog):
    log_in(page, address, Path(directory, "ann.link"))
    expect(page.get_by_role("link", name="Install an application")).to_have_attribute("href", "/templates")
    page.goto(f"{address}templates?{urlencode({'catalog': catalog, 'insecure': 'on'})}")
    find(page)
    install(page)


main({"templates": test_templates})
