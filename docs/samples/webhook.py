"""Receives the webhooks of `polity watch` at http://127.0.0.1:8080/, and prints each change once.

The file `secret` is that of --webhook-secret-file.
"""

import codecs
import hashlib
import hmac
import json
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

SECRET = Path("secret").read_bytes().removeprefix(codecs.BOM_UTF8).strip()
done = set()  # In production, store this in your database, in the same transaction as the change.


class Hook(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        stamp = self.headers["X-Polity-Timestamp"]
        good = hmac.new(SECRET, stamp.encode() + b"." + body, hashlib.sha256).hexdigest()
        if not hmac.compare_digest(f"sha256={good}", self.headers["X-Polity-Signature"]):
            return self.answer(401)
        if abs(time.time() - int(stamp)) > 300:
            return self.answer(408)  # a replayed request, or a wrong clock
        key = self.headers["Idempotency-Key"]
        if key not in done:
            change = json.loads(body)
            print(key, change["holder"], flush=True)
            done.add(key)
        return self.answer(204)

    def answer(self, code):
        self.send_response(code)
        self.end_headers()


if __name__ == "__main__":
    HTTPServer(("127.0.0.1", 8080), Hook).serve_forever()
