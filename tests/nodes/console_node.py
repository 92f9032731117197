"""A single node with a console, and the requests for its records."""

import json
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import ProxyHandler, Request, build_opener

from harness import TIMEOUT_S, SingleNode, free_port


def fetch(url: str, body: object = None) -> tuple[int, str]:
    """Returns the status and the text of a GET, or of a POST if there is a body."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(url, data, {"Content-Type": "application/json"})
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT_S) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        return error.code, error.read().decode()


class ConsoleNode(SingleNode):
    def __init__(self, thalweg: str, folder: str, *options: str) -> None:
        self.console = f"127.0.0.1:{free_port()}"
        super().__init__(thalweg, folder, ["--console", self.console, *options])

    def api(self, path: str, body: object = None, **query: object) -> tuple[int, str]:
        return fetch(f"http://{self.console}/api/v1/{path}?{urlencode(query)}", body)

    def read(self, topic: str, body: object = None, **query: object) -> Any:
        path = f"topics/{topic}/records" + ("" if body is None else "/read")
        status, text = self.api(path, body, **query)
        assert status == 200, (query, text)
        return json.loads(text)

    def offsets(self, topic: str, **query: Any) -> list[int]:
        return [int(it["offset"]) for it in self.read(topic, **query)["records"]]
