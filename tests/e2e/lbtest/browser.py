# SPDX-License-Identifier: MIT
"""A headless Chromium in the load balancer's namespace, which Selenium drives."""
import base64
import contextlib
import json
import os
import shutil
import socket

from .net import LB
from .process import wait_until

try:
    from selenium import webdriver
    from selenium.webdriver.chromium.remote_connection import ChromiumRemoteConnection
except ImportError:
    webdriver = None

DRIVER = ("127.0.0.1", 9515)
# With a pipe for its driver, the browser ends when the driver does. No name resolves.
OPTIONS = ("--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
           "--disable-background-networking", "--disable-component-update", "--no-first-run",
           "--disable-extensions", "--disable-sync", "--mute-audio", "--remote-debugging-pipe",
           "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")


def missing():
    """Why no browser can be started; None when one is installed."""
    if webdriver and shutil.which("chromium") and shutil.which("chromedriver"):
        return None
    return "no chromium with driver and Selenium: scripts/install-deps --test-all brings them"


def _driver_listens():
    with socket.socket() as s:
        return not s.connect_ex(DRIVER)


class Browser:
    """One page. Use it with `with`."""

    def __init__(self, net, folder):
        self.net, self.folder, self.driver = net, folder, None
        self._complaints, self._requests = [], []
        self._end = contextlib.ExitStack()

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            process = self.net.start(LB, "chromedriver", ["chromedriver", f"--port={DRIVER[1]}"],
                                     self.folder, {**os.environ, "HOME": str(self.folder)})
            stack.callback(process.kill)
            wait_until(lambda: self.net.call(LB, _driver_listens), 30, lambda: process.stderr)
            self.driver = self._connect()
            stack.callback(self.driver.quit)
            self.resize(1280, 900)
            self._end = stack.pop_all()
        return self

    def __exit__(self, *_):
        self._end.close()

    def _connect(self):
        options = webdriver.ChromeOptions()
        for option in (*OPTIONS, f"--user-data-dir={self.folder}/chromium"):
            options.add_argument(option)
        options.set_capability("goog:loggingPrefs", {"browser": "WARNING", "performance": "ALL"})
        connection = ChromiumRemoteConnection("http://%s:%d" % DRIVER, "goog", "chrome",
                                              ignore_proxy=True)
        execute = connection.execute
        connection.execute = lambda *request: self.net.call(LB, execute, *request)
        return webdriver.Remote(connection, options=options)

    def _tell(self, method, **params):
        """Sends a command of the DevTools protocol."""
        return self.driver.execute("executeCdpCommand", {"cmd": method, "params": params})["value"]

    @property
    def complaints(self):
        """Errors and warnings so far: console, exceptions, CSP, network."""
        self._complaints += self.driver.get_log("browser")
        return self._complaints

    @property
    def requests(self):
        """The addresses that pages from the network have asked for so far."""
        for entry in self.driver.get_log("performance"):
            event = json.loads(entry["message"])["message"]
            if event["method"] == "Network.requestWillBeSent" and \
                    event["params"]["documentURL"].startswith("http"):
                self._requests.append(event["params"]["request"]["url"])
        return self._requests

    def go(self, url):
        self.driver.get(url)

    def run(self, expression):
        """Evaluates JavaScript in the page and returns its value."""
        return self.driver.execute_script(f"return {expression}")

    def press(self, *keys):
        """Types where the focus is. Keys without a character have names: "<TAB>"."""
        webdriver.ActionChains(self.driver, duration=0).send_keys(
            *(getattr(webdriver.Keys, k[1:-1]) if k.startswith("<") else k for k in keys)).perform()

    def resize(self, width, height):
        self._tell("Emulation.setDeviceMetricsOverride", width=width, height=height,
                   deviceScaleFactor=1, mobile=False)

    def prefers(self, scheme):
        """Sets the preferred color scheme: light or dark."""
        self._tell("Emulation.setEmulatedMedia",
                   features=[{"name": "prefers-color-scheme", "value": scheme}])

    def picture(self, path):
        path.write_bytes(base64.b64decode(self._tell("Page.captureScreenshot")["data"]))
