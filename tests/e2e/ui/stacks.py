"""Edits, rolls back, follows and removes a stack as its operator. The files are created by stacks.rs.

Usage: stacks.py CHROMIUM stacks ADDRESS DIRECTORY REPOSITORY_URL"""

from pathlib import Path

from playwright.sync_api import expect

from browser import DESKTOP, PHONE, check_layout, log_in, main, notify_harness


def click(page, *names):
    for name in names:
        page.get_by_role("link", name=name, exact=True).or_(page.get_by_role("button", name=name, exact=True)).first.click()


def create(page, directory):
    """Deploys uploaded files, which include a secret and need a variable."""
    click(page, "Stacks", "Deploy a stack")
    expect(page.get_by_label("Stack name").locator("option")).to_have_text(["shop"])
    page.locator("#upload").set_input_files([Path(directory, name) for name in ("compose.yaml", "db.yaml", "password")])
    page.get_by_label("Use of the file").nth(1).select_option("referenced")
    expect(page.get_by_label("Contents of password")).to_have_value("hunter2")
    click(page, "Preview changes")
    expect(page.get_by_role("alert")).to_contain_text("compose.yaml, line 5: variable GREETING is not set")
    page.get_by_label("Variables").fill("GREETING=hello")
    click(page, "Preview changes", "Deploy")
    expect(page.locator(".stack-status")).to_contain_text("revision 1")


def edit(page):
    """Edits the stored files, which lack the secret. The first attempt conflicts with a change after its preview."""
    click(page, "Edit")
    expect(page.get_by_label("Use of the file").nth(1)).to_have_value("referenced")
    expect(page.get_by_label("Use of the file")).to_have_count(2)
    editor = page.get_by_label("Contents of compose.yaml")
    editor.fill(editor.input_value().replace("${GREETING}", "welcome"))
    click(page, "Preview changes")
    expect(page.locator("#preview")).to_contain_text("password was not provided, so the current data is kept")
    expect(page.locator(".diff ins")).to_contain_text("GREETING=welcome")
    expect(page.locator(".object-change b")).to_have_text(["shop_web"])
    check_layout(page, DESKTOP, "dark")
    notify_harness("modify-service")
    # The status is reloaded periodically, so this waits for the change.
    expect(page.locator(".stack-status")).to_contain_text("modified")
    click(page, "Deploy")
    expect(page.get_by_role("alert")).to_contain_text("has changed since the preview")
    click(page, "Preview changes")
    expect(page.locator(".object-change b")).to_have_text(["shop_db", "shop_web"])
    click(page, "Deploy")
    expect(page.locator("#toast")).to_contain_text("Deployed revision 2")


def roll_back(page):
    click(page, "History", "Revision 2")
    expect(page.locator(".diff del")).to_contain_text("${GREETING}")
    click(page, "History", "Roll back…")
    expect(page.locator(".object-change ins")).to_contain_text("hello")
    click(page, "Roll back")
    expect(page.locator("#toast")).to_contain_text("Rolled back shop to revision 1")


def follow(page, url):
    """Follows a repository whose first commit is invalid."""
    status = page.locator(".stack-status")
    click(page, "Git", "Follow a repository")
    page.get_by_label("Repository URL").fill(url)
    page.get_by_label("Credentials secret").fill("missing")
    click(page, "Follow")
    expect(page.get_by_role("alert")).to_contain_text("secret missing not found")
    page.get_by_label("Credentials secret").fill("shop_git")
    page.get_by_label("Poll interval").fill("1s")
    click(page, "Follow")
    expect(page.locator(".notice pre")).to_contain_text("compose.yaml:1:")
    check_layout(page, PHONE, "light")
    page.set_viewport_size(DESKTOP)
    click(page, "Suspend…", "Suspend")
    expect(status).to_contain_text("git: suspended")
    notify_harness("fix-commit")
    click(page, "Resume…", "Resume")
    expect(status).to_contain_text("git: synced")


def fail_release(page):
    """Follows a crashing commit from the first page to its last log lines."""
    notify_harness("crash-commit")
    expect(page.locator(".stack-status")).to_contain_text("git: failed")
    expect(page.locator(".stack-status")).to_contain_text("deployment failed")
    click(page, "Map")
    expect(page.locator("#deployments")).to_contain_text("failed")
    expect(page.locator("#needs-attention")).to_contain_text("non-zero exit (3)")
    check_layout(page, PHONE, "dark")
    check_layout(page, DESKTOP, "light")
    page.locator("#needs-attention").get_by_role("link", name="shop_web").click()
    # The list of recorded failures has the same lines, once per crash.
    expect(page.locator(".findings pre:not(.log-lines)").first).to_contain_text("no such table")
    click(page, "shop", "History")
    expect(page.locator("tbody tr").first).to_contain_text("non-zero exit (3)")


def test_stacks(page, address, directory, url):
    log_in(page, address, Path(directory, "operator.dockercontext"))
    create(page, directory)
    edit(page)
    roll_back(page)
    follow(page, url)
    fail_release(page)
    assert page.goto(f"{address}stack/blog/edit").status == 403
    page.go_back()
    click(page, "Remove…", "Remove")
    expect(page.locator("main")).to_contain_text("No stacks yet")


main({"stacks": test_stacks})
