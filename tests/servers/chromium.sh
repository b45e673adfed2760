# shellcheck shell=bash
# Chromium and its WebDriver, for the tests of the web UI. Each test starts its own.

about="Chromium; fetched, not started"

fetch() { need_command chromedriver chromium chromium-driver; }
