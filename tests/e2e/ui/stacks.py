"""Edits, rolls back, follows and removes a stack as its operator. The files are created by stacks.rs.

Usage: stacks.py CHROMIUM stacks ADDRESS DIRECTORY REPOSITORY_URL"""

from pathlib import Path

from playwright.sync_api import expect

from browser import DESKTOP, PHONE, XSS_PAYLOAD, check_accessibility, check_layout, click, log_in, main, notify_harness


def create(page, directory):
    """Deploys uploaded files, which include a secret and need a variable."""
    click(page, "Deploy a stack")
    expect(page.get_by_label("Stack name").locator("option")).to_have_text(["shop"])
    page.locator("#upload").set_input_files([Path(directory, name) for name in ("compose.yaml", "db.yaml", "password")])
    page.get_by_label("Use of the file").nth(1).select_option("referenced")
    expect(page.get_by_label("Contents of password")).to_have_value("hunter2")
    click(page, "Preview changes")
    expect(page.get_by_role("alert")).to_contain_text("compose.yaml, line 5: variable GREETING is not set")
    expect(page.locator(".highlight [data-error]")).to_contain_text("GREETING=${GREETING}")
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


def change_variable(page):
    """Replaces the value that `create` has stored. The page does not contain that value."""
    click(page, "Variables")
    field = page.get_by_label("New value of GREETING")
    expect(field).to_have_value("")
    assert "hello" not in page.content()
    check_accessibility(page)
    field.fill(XSS_PAYLOAD)
    click(page, "Preview changes")
    expect(page.locator(".object-change ins")).to_contain_text(XSS_PAYLOAD)
    click(page, "Deploy")
    expect(page.locator("#toast")).to_contain_text("Deployed revision 4")


def change_settings(page, address):
    """Edits the stored file with the form of a service, without entering the variable again."""
    page.goto(f"{address}service/shop_web/settings")
    expect(page.get_by_label("Value of GREETING")).to_have_value("${GREETING}")
    check_accessibility(page)
    page.get_by_label("Memory limit").fill("lots")
    click(page, "Preview changes")
    expect(page.get_by_role("alert")).to_contain_text("Memory limit: ")
    expect(page.get_by_label("Memory limit")).to_have_attribute("aria-invalid", "true")
    page.get_by_label("Memory limit").fill("64M")
    click(page, "Add a variable")
    page.keyboard.type("NOTE")
    page.keyboard.press("Tab")
    page.keyboard.type(XSS_PAYLOAD)
    click(page, "Preview changes")
    expect(page.locator(".diff ins")).to_contain_text([f"NOTE={XSS_PAYLOAD}", "memory: 64M"])
    expect(page.locator(".object-change b")).to_have_text(["shop_web"])
    click(page, "Deploy")
    expect(page.locator("#toast")).to_contain_text("Deployed revision 5")


def check_other_stack(page, address):
    """The operator of shop can neither change nor read the variables of blog."""
    for path in ("stacks/variables", "stacks/preview"):
        text, ok = page.evaluate("(path) => postForm(path, {form: 'variables', stack: 'blog'})", address + path)
        assert not ok and "may not change stack blog" in text, text


def follow(page, url):
    """Follows a repository whose first commit is invalid."""
    status = page.locator(".stack-status")
    click(page, "Git", "Follow a repository")
    page.get_by_label("Repository URL").fill(url)
    page.get_by_text("More options").click()
    page.get_by_label("Accept an http:// URL").check()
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
    click(page, "Applications")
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
    log_in(page, address, Path(directory, "operator.link"))
    create(page, directory)
    edit(page)
    roll_back(page)
    change_variable(page)
    change_settings(page, address)
    check_other_stack(page, address)
    follow(page, url)
    fail_release(page)
    page.goto(f"{address}service/shop_web/settings")
    expect(page.locator("main")).to_contain_text("defined in a Git repository")
    page.go_back()
    assert page.goto(f"{address}stack/blog/edit").status == 403
    page.go_back()
    click(page, "Remove…", "Remove")
    expect(page.locator("main")).to_contain_text("No applications yet")


main({"stacks": test_stacks})
