"""A stand-in for the releases of GitHub's API, which the real `gh` reaches over a Unix socket."""

import json
import threading
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingUnixStreamServer
from urllib.parse import parse_qs, urlsplit

from common import scratch

# The only host with which gh speaks plain HTTP.
HOST = "github.localhost"


class GitHub(ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, repository, token):
        folder = scratch()
        super().__init__(str(folder / "socket"), Handler)
        (folder / "config.yml").write_text(f"http_unix_socket: {folder}/socket\n")
        self.variables = {"GH_CONFIG_DIR": str(folder), "GH_HOST": HOST, "GH_TOKEN": token, "GH_NO_UPDATE_NOTIFIER": "1"}
        self.root = f"/repos/{repository}/releases"
        self.token = token
        self.release = {}
        self.files = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def answer(self, method, url, body):
        match method, url.path.removeprefix(self.root):
            case "GET", "":
                return 200, [self.release] if self.release else []
            case ("POST", "") | ("PATCH", "/1"):
                address = f"http://api.{HOST}{self.root}/1"
                self.release |= json.loads(body) | {"url": address, "upload_url": f"{address}/assets"}
                return 200, self.release
            case "POST", "/1/assets":
                self.files[parse_qs(url.query)["name"][0]] = body
                return 201, {}
        return 404, {"message": "Not Found"}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        is_known = self.headers["Authorization"] == f"token {self.server.token}"
        code, answer = self.server.answer(self.command, urlsplit(self.path), body) if is_known else (401, {"message": "Bad credentials"})
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answer).encode())

    do_HEAD = do_GET
    do_PATCH = do_GET
    do_POST = do_GET

    def log_message(self, *_):
        pass
