"""Opens every view of the console in a browser, and follows a change of the leader.

usage: console_tour.py ADDRESS all-words|default-words [DIRECTORY]

The second argument names the whitelist of the servers. With all words, the script prints who leads and
waits for a line; by then another server has to lead.

Every message in the browser's log is an error. DIRECTORY gets a screenshot of each view.
"""

import re
import sys
from pathlib import Path

from selenium import webdriver
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select
from selenium.webdriver.support.wait import WebDriverWait

TIMEOUT_S = 60
TABS_MAX = 30
SIZES = {"desktop": (1280, 860), "phone": (400, 860)}
# The roles of the accessibility tree whose names a screen reader says.
NAMED = {
    "DisclosureTriangle", "alertdialog", "button", "checkbox", "columnheader", "combobox", "dialog", "group", "heading",
    "image", "link", "navigation", "option", "region", "searchbox", "spinbutton", "table", "textbox",
}


class Tour:
    def __init__(self, address, directory):
        options = webdriver.ChromeOptions()
        options.binary_location = "/usr/bin/chromium"
        for argument in ("--headless=new", "--no-sandbox", "--disable-gpu", "--hide-scrollbars"):
            options.add_argument(argument)
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        service = webdriver.ChromeService("/usr/bin/chromedriver")
        self.browser = webdriver.Chrome(options, service)
        self.directory = directory
        self.browser.set_window_size(*SIZES["desktop"])
        self.browser.get(f"http://{address}/")

    def text(self):
        return self.browser.execute_script("return document.body?.innerText ?? ''")

    def wait_for(self, *texts):
        """Waits until the page shows all texts, and checks it for screen readers."""
        def shows_all(_):
            shown = self.text()
            return all(text in shown for text in texts)

        message = f"the page does not show {texts}"
        WebDriverWait(self.browser, TIMEOUT_S).until(shows_all, message)
        self.check_names()
        assert not re.search(r"\b(NaN|undefined|null)\b|\[object", self.text())

    def check_names(self):
        """Fails if a screen reader would find a control without a name, or a table without headers."""
        nodes = self.browser.execute_cdp_cmd("Accessibility.getFullAXTree", {})["nodes"]
        seen = [(node["role"]["value"], node.get("name", {}).get("value", "")) for node in nodes if not node["ignored"]]
        nameless = [role for role, name in seen if role in NAMED and not name.strip()]
        assert not nameless, f"without a name: {nameless}, among {seen}"
        roles = [role for role, _ in seen]
        assert roles.count("table") == 0 or "columnheader" in roles, f"a table without headers: {seen}"

    def wait_for_focus(self, text):
        """Waits until the control with this text has the focus."""
        # If no control has the focus, the body has it, and the body contains all texts.
        focused = "const {activeElement: it, body} = document; return it && it !== body ? it.textContent : ''"

        def has_focus(_):
            return text in self.browser.execute_script(focused)

        WebDriverWait(self.browser, TIMEOUT_S).until(has_focus, f"{text} does not have the focus")

    def wait_for_refreshes(self, request):
        """Waits until the page has repeated a request twice."""
        self.browser.execute_script("performance.clearResourceTimings()")
        urls = "return performance.getEntriesByType('resource').map(({name}) => name)"

        def is_repeated(_):
            return sum(request in url for url in self.browser.execute_script(urls)) >= 2

        WebDriverWait(self.browser, TIMEOUT_S).until(is_repeated, f"{request} is not repeated")

    def click(self, name):
        """Clicks the link or button with this text."""
        path = f"//*[self::a or self::button or self::summary][contains(., '{name}')]"
        self.browser.find_element(By.XPATH, path).click()

    def search(self, text):
        field = self.browser.find_element(By.CSS_SELECTOR, ".search input")
        field.clear()
        field.send_keys(text, Keys.ENTER)

    def tab_to(self, text):
        """Presses Tab until the control with this text has the focus and shows it. Then presses Enter."""
        has_focus = """const it = document.activeElement;
            return it.textContent.startsWith(arguments[0]) && getComputedStyle(it).outlineStyle !== 'none'"""
        for _ in range(TABS_MAX):
            webdriver.ActionChains(self.browser).send_keys(Keys.TAB).perform()
            if self.browser.execute_script(has_focus, text):
                webdriver.ActionChains(self.browser).send_keys(Keys.ENTER).perform()
                return
        raise AssertionError(f"Tab does not reach {text}")

    def post(self, name, **body):
        """Changes the tree without leaving the view."""
        script = "return import('/console/api.js').then(({post}) => post(...arguments))"
        self.browser.execute_script(script, name, body)

    def emulate(self, device, theme):
        width, height = SIZES[device]
        screen = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
        scheme = {"name": "prefers-color-scheme", "value": theme}
        self.browser.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [scheme]})

    def keep(self, name):
        """Checks the width and the colours in both themes and on a phone, and takes screenshots."""
        measure = """const {color, backgroundColor} = getComputedStyle(document.body);
            const green = (rgb) => Number(rgb.split(',')[1]);
            return [document.documentElement.scrollWidth, green(color) > green(backgroundColor)]"""
        for device, (width_max, _) in SIZES.items():
            for theme in ("light", "dark"):
                self.emulate(device, theme)
                if self.directory:
                    self.browser.save_screenshot(str(self.directory / f"{name}-{device}-{theme}.png"))
                width, is_dark = self.browser.execute_script(measure)
                assert width <= width_max, f"{name} is {width} pixels wide on a {device}"
                assert is_dark == (theme == "dark"), f"{name} ignores the {theme} theme"
        self.emulate("desktop", "light")

    def leader(self):
        """Waits for a leader, and returns its name."""
        def heading(_):
            text = self.browser.find_element(By.TAG_NAME, "h1").text
            return text.partition(" leads.")[0] if " leads." in text else None

        return WebDriverWait(self.browser, TIMEOUT_S).until(heading, "no server leads")

    def check_log(self):
        messages = [entry["message"] for entry in self.browser.get_log("browser")]
        # The browser reports the quota that the server refuses in `set_quota`.
        messages = [message for message in messages if not ("/set_quota " in message and "409" in message)]
        assert not messages, f"the browser's log: {messages}"


def check_idle_rates(tour):
    """The page's own four-letter words do not count as requests."""
    idle_rates = """return [...document.querySelectorAll('.charts')]
        .map((charts) => [...charts.querySelectorAll('.value')].map((value) => value.textContent))
        .filter(([, latency]) => latency === 'no requests').map(([rate]) => rate)"""
    wait = WebDriverWait(tour.browser, TIMEOUT_S)
    rates = wait.until(lambda browser: browser.execute_script(idle_rates), "no server is idle")
    assert set(rates) == {"0"}, rates


def visit_views(tour):
    tour.wait_for("All 3 servers serve clients.", "Requests per second")
    tour.wait_for("tree: 0 % of ", "iB (limits.treeBytes)")
    memory = re.compile(r"Memory\s+[\d.,]+ [MG]iB")
    WebDriverWait(tour, TIMEOUT_S).until(lambda _: memory.search(tour.text()), "no memory is shown")
    tour.keep("ensemble")
    # After a reload, the first charts have the samples of the servers.
    tour.wait_for_refreshes("api/ensemble")
    tour.wait_for_refreshes("api/ensemble")
    tour.browser.refresh()
    first_lines = "return [...document.querySelectorAll('.chart .line')].map((it) => it.getAttribute('d'))"
    lines = WebDriverWait(tour.browser, TIMEOUT_S, 0.05).until(lambda it: it.execute_script(first_lines))
    # A server without requests has no latency. That is the second of its four charts.
    assert all("L" in line for index, line in enumerate(lines) if index % 4 != 1), lines
    check_idle_rates(tour)

    tour.tab_to("Tree")
    tour.wait_for("app", "zookeeper", "Until somebody deletes it")
    tour.tab_to("app")
    tour.wait_for("config", "Everybody may do everything")
    tour.click("config")
    tour.wait_for('"rate": 100', '"id": 18446744073709551615', "JSON")
    tour.click("Hex")
    tour.wait_for("000000  7b 22")
    tour.wait_for_focus("Hex")
    tour.click("Reload")
    tour.wait_for_focus("Reload")
    tour.keep("tree")
    # The data of this znode is HTML.
    tour.search("/app/text")
    tour.wait_for("<img src=x onerror=alert(1)>")
    tour.search("/app")
    tour.wait_for("This znode has no data.")
    tour.search("latch")
    tour.wait_for("2 matches", "/app/election")

    tour.post("create", path="/mail", data="")
    tour.post("create", path="/mail/queue-0000000000", data="")
    tour.click("Recipes")
    tour.wait_for("host-1 leads · 1 standing by", "reporter-1 holds it · 1 waiting", "3 items", "2 members", "2 revisions")
    tour.tab_to("/app/lock")
    tour.wait_for("reporter-2", "waits")
    tour.wait_for_refreshes("recipe?path=%2Fapp%2Flock")
    tour.wait_for_focus("/app/lock")
    # A queue that was empty shows its next item.
    tour.wait_for("1 item", "LeaderSelector")
    tour.post("delete", path="/mail/queue-0000000000", version=0)
    tour.wait_for("Empty or deleted")
    tour.keep("recipes")
    tour.post("create", path="/mail/queue-0000000001", data="")
    tour.wait_for("1 item")
    act_on_recipes(tour)
    act_on_job_queue(tour)
    tour.post("create", path="/gate", data="")
    tour.click("Also look for barriers")
    tour.wait_for("/gate", "Set, or an unused empty znode")
    tour.keep("barriers")
    tour.post("delete", path="/gate", version=0)

    tour.click("Sessions")
    tour.wait_for("Timeout", "127.0.0.1")
    tour.keep("sessions")
    tour.browser.find_element(By.CSS_SELECTOR, "tbody a").click()
    tour.wait_for("Ephemeral znodes", "Waits for", "/app/")

    tour.click("Quotas")
    tour.wait_for("refuses more than 1,000", "Largest subtrees")
    tour.keep("quotas")
    set_quota(tour)


def confirm(tour, button, question):
    tour.click(button)
    tour.wait_for(*question)
    tour.browser.find_element(By.CSS_SELECTOR, "dialog .main").click()


def act_on_job_queue(tour):
    """Pauses a queue, retries and deletes single jobs, and retries and purges whole states."""
    def press(label):
        tour.browser.find_element(By.CSS_SELECTOR, f"[aria-label='{label}']").click()

    def change_all(label, question, result):
        press(f"{label} jobs of /app/webhooks")
        tour.wait_for(question)
        tour.browser.find_element(By.CSS_SELECTOR, "dialog .main").click()
        tour.wait_for(f"Finished. {result}.")
        tour.wait_for_focus("Close")
        tour.keep("jobs-finished")
        tour.click("Close")

    tour.wait_for("1 ready · 0 running · 1 delayed · 2 dead · the oldest ready job arrived")
    assert "/app/webhooks/" not in tour.text()
    tour.click("/app/webhooks")
    tour.wait_for("Dead letters", "Ready jobs", "Delayed jobs", '"order":17', "status 410: <h1>This shop is closed</h1>")
    first, second, _, reminder = [cell.text for cell in tour.browser.find_elements(By.CSS_SELECTOR, ".jobs td.id")]
    confirm(tour, "Pause", ["no other job begins until you resume the queue."])
    tour.wait_for("Paused · 1 ready")
    tour.keep("jobs")

    press(f"Delete: {second}")
    tour.wait_for(f"Delete the job {second}? This cannot be undone.")
    tour.browser.find_element(By.CSS_SELECTOR, "dialog .main").click()
    tour.wait_for("1 ready · 0 running · 1 delayed · 1 dead")
    assert '"order":18' not in tour.text()
    change_all("Retry all: the dead", "gets all its attempts again.", "Retried 1 job")
    tour.wait_for("2 ready · 0 running · 1 delayed · 0 dead", '"order":17', first)
    change_all("Retry all: the delayed", "that have failed", "Retried 0 jobs")
    tour.click("Retry by id")
    tour.browser.find_element(By.NAME, "id").send_keys(reminder, Keys.ENTER)
    tour.wait_for("3 ready · 0 running · 0 delayed · 0 dead")
    change_all("Purge: the ready", "This state has 3 jobs.", "Deleted 3 jobs")

    confirm(tour, "Resume", ["The workers begin jobs again."])
    tour.wait_for_focus("Pause")
    tour.wait_for("0 ready · 0 running · 0 delayed · 0 dead")
    assert "Paused" not in tour.text()


def act_on_recipes(tour):
    """Asks a holder to release, hands a leadership over, and compares and rolls back a configuration."""
    confirm(tour, "Ask to release", ["Ask reporter-1 to release?"])
    tour.wait_for("holds it, was asked to release")
    tour.click("/app/election")
    tour.wait_for("stands by, rank 18446744073709551615")
    tour.keep("election")
    confirm(tour, "Make leader", ["Hand the leadership over to host-2?"])
    tour.wait_for("leads, rank 18446744073709551615")
    tour.click("/app/config")
    tour.wait_for("2 instances", "web-1", "up to date", "rejects the newest value: not a valid value: <b>too fast</b>")
    tour.wait_for("Staged for web-1 by ann@ops-1: <i>the sale</i>", "the staged value", "Author", "Message")
    tour.keep("instances")
    tour.click("Compare")
    tour.wait_for('-   "rate": 50', '+   "rate": 100', '    "id": 18446744073709551615')
    tour.keep("compare")
    tour.click("Close")
    confirm(tour, "Roll back", ["Publish revision 0", '+   "rate": 50'])
    tour.wait_for("3 revisions", "revision 2, current", "ann@ops-1", "rolls back to revision 0, in the console")


def set_quota(tour):
    """Changes a quota, and tries to set another one below it."""
    tour.browser.find_element(By.CSS_SELECTOR, "[aria-label='Change the quota of /app']").click()
    tour.wait_for("Remove all limits to delete the quota.")
    tour.browser.find_element(By.NAME, "count").send_keys("50", Keys.ENTER)
    tour.wait_for("znodes, warns above 50")
    tour.wait_for_focus("Change")
    tour.click("Set a quota")
    path = tour.browser.find_element(By.NAME, "path")
    path.clear()
    path.send_keys("/app/config")
    tour.browser.find_element(By.NAME, "count").send_keys("50", Keys.ENTER)
    tour.wait_for("/app has a quota. Only one quota can apply to a znode.")
    tour.keep("quota")
    tour.browser.find_element(By.CSS_SELECTOR, "dialog [type=button]").click()
    tour.wait_for_focus("Set a quota")
    # The button that opens this dialog disappears with the quota.
    tour.browser.find_element(By.CSS_SELECTOR, "[aria-label='Change the quota of /app']").click()
    for limit in ("countHardLimit", "count"):
        tour.browser.find_element(By.NAME, limit).clear()
    tour.browser.find_element(By.CSS_SELECTOR, "dialog .main").click()
    tour.wait_for("No quota limits a part of the tree.")
    tour.wait_for_focus("Quotas")


def protect(tour):
    """Gives a znode to the user who is logged in, and lets everybody else only read it."""
    tour.click("Change permissions")
    tour.wait_for("These entries replace the ACL of /note")
    for permission in ("write", "create", "delete", "admin"):
        tour.browser.find_element(By.CSS_SELECTOR, f"dialog [value={permission}]").click()
    tour.click("Add an entry")
    entry = tour.browser.find_elements(By.CSS_SELECTOR, "dialog fieldset")[1]
    Select(entry.find_element(By.NAME, "scheme")).select_by_value("auth")
    for permission in ("write", "admin"):
        entry.find_element(By.CSS_SELECTOR, f"[value={permission}]").click()
    tour.keep("permissions")
    tour.browser.find_element(By.CSS_SELECTOR, "dialog .main").click()
    tour.wait_for("Everybody may read it", "User alice may read it, change its data, and change this list", "Changed once")


def edit(tour):
    """Creates, changes and deletes a znode, as a user who is logged in."""
    tour.click("Log in")
    for name, text in (("user", "alice"), ("password", "secret")):
        tour.browser.find_element(By.NAME, name).send_keys(text)
    tour.browser.find_element(By.NAME, "password").send_keys(Keys.ENTER)
    tour.wait_for("Logged in as alice")
    tour.click("Tree")
    tour.wait_for("New child")
    tour.click("New child")
    tour.browser.find_element(By.NAME, "name").send_keys("note")
    tour.browser.find_element(By.NAME, "data").send_keys("first")
    tour.click("Create")
    tour.wait_for("first", "never changed")
    tour.click("Edit")
    tour.browser.find_element(By.CSS_SELECTOR, ".data textarea").send_keys(" and second")
    tour.click("Save")
    tour.wait_for("first and second", "changed once")
    tour.wait_for_focus("Edit")
    assert "/note: 16 bytes" in tour.browser.find_element(By.ID, "news").get_property("textContent")
    # A change of the permissions keeps the text that the user is typing.
    tour.click("Edit")
    tour.browser.find_element(By.CSS_SELECTOR, ".data textarea").send_keys(" and third")
    protect(tour)
    tour.click("Save")
    tour.wait_for("first and second and third", "changed 2 times")
    tour.click("Delete")
    tour.wait_for("This cannot be undone.")
    tour.browser.find_element(By.CSS_SELECTOR, "dialog .main").click()
    tour.wait_for("Until somebody deletes it", "zookeeper")


def follow_leader(tour):
    tour.click("Ensemble")
    old = tour.leader()
    print(old, flush=True)
    sys.stdin.readline()
    tour.wait_for(f"Not serving clients: {old}.")
    assert tour.leader() != old


def visit_with_default_words(tour):
    """This page's server shows everything. The others answer only srvr."""
    tour.wait_for("All 3 servers serve clients.", "Add mntr", " sessions")
    memory = "return [...document.querySelectorAll('.chart:last-child .value')].map((value) => value.textContent)"
    assert tour.browser.execute_script(memory).count("unknown") == 2
    tour.wait_for_refreshes("api/ensemble")
    # The third server has had no request, so it has no latency.
    third = tour.browser.find_element(By.CSS_SELECTOR, "[aria-label='Server 3']")
    assert " ms" not in third.text, third.text
    tour.keep("default-ensemble")

    tour.click("Sessions")
    tour.wait_for("at least 3 sessions", "does not show its watches")
    cells = """return [...document.querySelectorAll('tbody tr')].map(
        (row) => [...row.cells].map((cell) => cell.textContent))"""
    by_ephemerals = {row[3]: row for row in tour.browser.execute_script(cells)}
    assert by_ephemerals["2"][4] == "1", by_ephemerals
    assert by_ephemerals["1"][4:] == ["unknown"] * 5, by_ephemerals
    tour.keep("default-sessions")
    tour.browser.find_element(By.LINK_TEXT, by_ephemerals["1"][0]).click()
    tour.wait_for("Ephemeral znodes 1", "Waits for unknown")
    tour.wait_for("Watches unknown", "does not show its watches")
    assert "Nothing" not in tour.text()

    formats = """return import('/console/api.js').then((api) =>
        ['number', 'short', 'inUnit', 'plural', 'bytes', 'ago', 'date'].flatMap(
            (name) => [null, undefined, NaN].map((value) => api[name](value, 'path'))))"""
    texts = tour.browser.execute_script(formats)
    assert all("unknown" in text for text in texts), texts


def main(address, whitelist, directory=None):
    tour = Tour(address, directory and Path(directory))
    try:
        if whitelist == "all-words":
            visit_views(tour)
            edit(tour)
            follow_leader(tour)
        else:
            visit_with_default_words(tour)
        tour.check_log()
    except BaseException:
        print(tour.text(), tour.browser.get_log("browser"), file=sys.stderr)
        raise
    finally:
        tour.browser.quit()


main(*sys.argv[1:])
