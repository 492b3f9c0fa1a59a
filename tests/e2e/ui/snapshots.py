"""Undoes a write, rehearses a change and clones a stack as an admin. The stack is created by snapshots.rs.

Usage: snapshots.py CHROMIUM snapshots ADDRESS DIRECTORY"""

from pathlib import Path

from playwright.sync_api import expect

from browser import DESKTOP, PHONE, check_layout, click, log_in, main, notify_harness


def roll_back(page):
    click(page, "Snapshots", "Take a snapshot of shop", "Take a snapshot")
    rows = page.locator("table.objects tbody tr")
    expect(rows).to_contain_text(["complete"])
    notify_harness("write")
    check_layout(page, PHONE, "dark")

    click(page, "Roll back with data…")
    expect(page.get_by_role("dialog")).to_contain_text("to shop_data are set aside")
    check_layout(page, DESKTOP, "light")
    click(page, "Roll back with data")
    expect(rows).to_contain_text(["before a rollback"])

    click(page, rows.get_by_text("Remove…").get_attribute("aria-label"), "Remove")
    expect(page.locator("main")).to_contain_text("No snapshots yet")


def rehearse(page):
    click(page, "Edit")
    editor = page.get_by_label("Contents of compose.yaml")
    editor.fill(editor.input_value().replace("sleep 1000", "sleep 2000"))
    click(page, "Preview changes", "Rehearse")
    expect(page.locator("#rehearsal")).to_contain_text("The rehearsal succeeded")
    expect(page.locator(".stack-status")).to_contain_text("revision 2")
    click(page, "Deploy")
    expect(page.locator("#toast")).to_contain_text("Deployed revision 3")


def clone(page):
    click(page, "Clone…")
    page.get_by_label("Name of the clone", exact=True).fill("copy")
    check_layout(page, DESKTOP, "light")
    click(page, "Create the clone")
    expect(page.locator(".stack-status")).to_contain_text("clone of shop")


def test_snapshots(page, address, directory):
    log_in(page, address, Path(directory, "ann.link"))
    page.goto(f"{address}stack/shop")
    roll_back(page)
    rehearse(page)
    clone(page)


main({"snapshots": test_snapshots})
