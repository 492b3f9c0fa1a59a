"""Real OpenID Connect providers on loopback. Each has the client `swarm`, and keeps its files in the current directory."""

import http.cookiejar
import json
import re
import sqlite3
import subprocess
import urllib.request
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

CLIENT_SECRET = "s3cret"
PASSWORD = "password of a person"


class OidcProvider:
    """The npm package. It verifies addresses, and has the groups only in UserInfo."""

    issuer = "http://127.0.0.1:9400"
    probe_url = f"{issuer}/.well-known/openid-configuration"
    flags = ""
    wrong_secret_reason = "invalid_client"

    def __init__(self, tool_dir, redirect_url):
        self.people = {}
        script = Path(__file__).with_name("provider.mjs")
        self.process = subprocess.Popen([tool_dir / "bin/node", script, tool_dir, self.issuer, redirect_url], stdout=subprocess.DEVNULL)

    def configure(self):
        pass

    def set_groups(self, name, groups):
        self.people[name] = groups
        Path("people.json").write_text(json.dumps(self.people))

    def sign_in(self, page, name):
        """Completes the pages of the provider for a browser that has no session there."""
        page.locator("[name=login]").fill(name)
        page.locator("[name=password]").fill(PASSWORD)
        page.get_by_role("button", name="Sign-in").click()
        page.get_by_role("button", name="Continue", exact=True).click()


class Glewlwyd:
    """Debian's package. It verifies no address, has opaque subjects, and has the groups in a claim of our choice."""

    origin = "http://127.0.0.1:4593"
    issuer = f"{origin}/api/oidc"
    probe_url = f"{origin}/config"
    flags = "--scope openid --groups-claim teams"
    wrong_secret_reason = "unauthorized_client"

    def __init__(self, tool_dir, redirect_url):
        self.redirect_url = redirect_url
        self.people = set()
        self.admin = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()))

        with sqlite3.connect("glewlwyd.db") as database:
            database.executescript((tool_dir / "usr/share/dbconfig-common/data/glewlwyd/install/sqlite3").read_text())
            formats = {"use-glewlwyd-connection": True, "data-format": {"teams": {"multiple": True, "read": True, "write": True}}}
            database.execute("UPDATE g_user_module_instance SET gumi_parameters = ?", [json.dumps(formats)])

        # The real sign-in page needs scripts from other packages, so `sign_in` calls its API instead.
        Path("pages").mkdir()
        Path("pages/login.html").write_text("<title>Glewlwyd</title>")
        modules = tool_dir / "usr/lib/glewlwyd"
        Path("glewlwyd.conf").write_text(f"""
            port=4593; bind_address="127.0.0.1"; external_url="{self.origin}"; login_url="login.html"; api_prefix="api";
            static_files_path="pages"; static_files_mime_types=({{extension=".html"; mime_type="text/html";}});
            log_mode="file"; log_file="glewlwyd.log"; cookie_secure=0; admin_scope="g_admin"; profile_scope="g_profile";
            user_module_path="{modules}/user"; client_module_path="{modules}/client";
            user_auth_scheme_module_path="{modules}/scheme"; plugin_module_path="{modules}/plugin";
            hash_algorithm="SHA512"; database={{type="sqlite3"; path="glewlwyd.db";}};
        """)
        libraries = ":".join(str(path) for path in tool_dir.glob("usr/lib/*-linux-gnu"))
        self.process = subprocess.Popen([tool_dir / "usr/bin/glewlwyd", "-c", "glewlwyd.conf"], env={"LD_LIBRARY_PATH": libraries})

    def call(self, method, path, body):
        headers = {"Content-Type": "application/json"}
        self.admin.open(urllib.request.Request(f"{self.origin}/api/{path}", json.dumps(body).encode(), headers, method=method)).close()

    def configure(self):
        key = subprocess.check_output(["openssl", "genpkey", "-algorithm", "RSA", "-quiet"], text=True)
        public_key = subprocess.check_output(["openssl", "pkey", "-pubout"], input=key, text=True)
        parameters = {
            "iss": self.issuer, "jwt-type": "rsa", "jwt-key-size": "256", "key": key, "cert": public_key, "jwks-show": True,
            "access-token-duration": 600, "refresh-token-duration": 600, "code-duration": 600, "subject-type": "public",
            "auth-type-code-enabled": True, "pkce-allowed": True, "email-claim": "mandatory", "allowed-scope": ["openid"],
            "claims": [{"name": "teams", "user-property": "teams", "mandatory": True}],
        }  # fmt: skip
        client = {
            "client_id": "swarm", "password": CLIENT_SECRET, "confidential": True, "enabled": True, "scope": [],
            "redirect_uri": [self.redirect_url], "authorization_type": ["code"], "token_endpoint_auth_method": ["client_secret_basic"],
        }  # fmt: skip
        self.call("POST", "auth/", {"username": "admin", "password": "password"})
        self.call("POST", "mod/plugin/", {"module": "oidc", "name": "oidc", "parameters": parameters})
        self.call("POST", "client/", client)

    def set_groups(self, name, groups):
        user = {"username": name, "email": f"{name}@example.com", "password": PASSWORD, "scope": ["openid"], "teams": groups, "enabled": True}
        self.call(*(("PUT", f"user/{name}") if name in self.people else ("POST", "user/")), user)
        self.people.add(name)

    def sign_in(self, page, name):
        page.wait_for_url(re.compile("/login.html"))
        assert page.request.post(f"{self.origin}/api/auth/", data={"username": name, "password": PASSWORD}).ok
        assert page.request.put(f"{self.origin}/api/auth/grant/swarm", data={"scope": "openid"}).ok
        page.goto(parse_qs(urlsplit(page.url).query)["callback_url"][0] + "&g_continue", wait_until="commit")


PROVIDERS = {"node-oidc-provider": OidcProvider, "glewlwyd": Glewlwyd}
