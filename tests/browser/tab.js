// A browser tab on one node's console, which records everything that a page must not do.

"use strict";

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");

const TIMEOUT_MS = 45_000;
const POLL_MS = 100;
const TAB_PRESSES_MAX = 60;

/** Repeats `check` until it does not throw, since pages show a change only at their next poll. */
async function eventually(check) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
    await sleep(POLL_MS);
  }
}

class Tab {
  problems = [];
  /** The failed requests that a test provokes. Chromium logs each of them as an error. */
  expectedFailure = null;

  static async open(browser, url, timezoneId = "UTC") {
    const context = await browser.newContext({
      timezoneId,
      viewport: { width: 1280, height: 800 },
    });
    context.setDefaultTimeout(TIMEOUT_MS);
    const page = await context.newPage();
    const tab = Object.assign(new Tab(), { url, page, keyboard: page.keyboard });
    const report = (problem) => tab.problems.push(problem);
    page.on("pageerror", (error) => report(error.stack));
    page.on("dialog", (dialog) => report(`a script has run: ${dialog.message()}`));
    page.on("request", (it) => new URL(it.url()).origin === url || report(`requested ${it.url()}`));
    // Violations of the content security policy arrive here too.
    page.on("console", (message) => {
      const text = `${message.text()} at ${message.location().url}`;
      // A busy machine can delay an election, and the page then says that it is waiting.
      const isExpected = /status of 503/.test(text) || tab.expectedFailure?.test(text);
      if (["error", "warning"].includes(message.type()) && !isExpected) report(text);
    });
    const response = await page.goto(url);
    assert.match(response.headers()["content-security-policy"], /default-src 'self'/);
    return tab;
  }

  async logIn(user, password) {
    await this.page.getByLabel("User", { exact: true }).fill(user);
    await this.page.getByLabel("Password").fill(password);
    await this.keyboard.press("Enter");
  }

  /** Opens a view, and waits until the previous one is gone. */
  async go(path) {
    await this.page.evaluate(async (hash) => {
      const changed = new Promise((resolve) =>
        addEventListener("hashchange", resolve, { once: true }),
      );
      if (location.hash === hash) dispatchEvent(new HashChangeEvent("hashchange"));
      else location.hash = hash;
      await changed;
    }, `#/${path}`);
  }

  text(selector = "main") {
    return this.page.locator(selector).innerText();
  }

  /** Waits until an element's text contains a string or matches a pattern. */
  shows(expected, selector = "main") {
    return eventually(async () => {
      const text = await this.text(selector);
      const isShown = typeof expected === "string" ? text.includes(expected) : expected.test(text);
      assert.ok(isShown, `${expected} is not in:\n${text}`);
    });
  }

  /** Saves a screenshot, if SCREENSHOTS names a folder. */
  async picture(name) {
    const folder = process.env.SCREENSHOTS;
    if (folder) await this.page.screenshot({ path: `${folder}/${name}.png` });
  }

  /** Returns the value of the figure with this label. */
  stat(label) {
    return this.text(`.stat:has(dt:text-is("${label}")) .value`);
  }

  /** Returns the first line of some cells of each row, from the table in `within`. */
  rows(within, ...labels) {
    return this.page.locator(`${within} table`).evaluate((table, labels) => {
      const columns = [...table.tHead.rows[0].cells].map((cell) => cell.textContent);
      const rows = [...table.tBodies[0].rows].filter((row) => row.cells.length === columns.length);
      const text = (row, label) => row.cells[columns.indexOf(label)].innerText.split("\n")[0];
      return rows.map((row) => labels.map((label) => text(row, label)));
    }, labels);
  }

  /** Waits until a table has these rows. `expected` may be a function, if they can change. */
  showsRows(within, labels, expected) {
    return eventually(async () => {
      const wanted = typeof expected === "function" ? await expected() : expected;
      const texts = wanted.map((row) => [row].flat().map(String));
      assert.deepEqual(await this.rows(within, ...labels), texts);
    });
  }

  /** Returns the label of the focused control. */
  focused() {
    return this.page.evaluate(() => {
      const it = document.activeElement;
      return it.ariaLabel ?? it.labels?.[0]?.firstChild.textContent ?? it.textContent;
    });
  }

  /** Presses Tab until the control with this label has the focus. */
  async tabTo(label, key = "Tab") {
    for (let presses = 0; (await this.focused()) !== label; presses++) {
      assert.ok(presses < TAB_PRESSES_MAX, `the keyboard does not reach ${label}`);
      await this.keyboard.press(key);
    }
  }

  async press(...keys) {
    for (const key of keys) await this.keyboard.press(key);
  }

  /** Moves to a `select` by keyboard, and down to an option. */
  async choose(label, option) {
    await this.tabTo(label);
    const distance = await this.page
      .locator(":focus")
      .evaluate(
        (it, option) =>
          [...it.options].findIndex((each) => each.text === option) - it.selectedIndex,
        option,
      );
    await this.press(...Array(distance).fill("ArrowDown"));
  }

  /** Moves to a field by keyboard, and types. */
  async enter(label, text) {
    await this.tabTo(label);
    await this.keyboard.type(text);
  }
}

/** Returns the selector of the card with this title. */
const card = (title) => `section[aria-label="${title}"]`;

/** Formats an integer as the pages do. */
const grouped = (number) => BigInt(number).toLocaleString("en-US");

module.exports = { Tab, eventually, card, grouped };
