/**
 * The page of a node in a real browser: each view, each action, a dead node, a wrong token, and a page of another site
 * that tries to change something.
 */
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { type Browser, chromium, type Page } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { losingProxy } from "./losing-proxy.ts";

/** Long enough for a busy machine. */
const timeoutMs = 60_000;
let browser: Browser;
let cluster: LocalCluster;

beforeAll(async () => {
  browser = await chromium.launch({
    executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium",
    // Chromium's sandbox does not work for root.
    args: process.getuid?.() === 0 ? ["--no-sandbox"] : [],
  });
  cluster = await LocalCluster.prepare({ directory: temporaryDirectory(), nodes: 3, startTimeoutMs: timeoutMs });
  await cluster.startNodes();
}, 120_000);

afterAll(async () => {
  await browser?.close();
  cluster?.killNow();
});

const nodeAt = (index: number): LocalNode => cluster.nodes[index] as LocalNode;

function ask(...words: readonly string[]): Promise<unknown> {
  return RawConnection.askOnce(nodeAt(0).server.respPort, ...words);
}

/** A new visitor, west of UTC, where a UTC month begins on the day before. The test fails if the page has an error, or asks for anything from elsewhere. */
async function visit(url: string): Promise<Page> {
  const context = await browser.newContext({ timezoneId: "America/New_York" });
  context.setDefaultTimeout(timeoutMs);
  const page = await context.newPage();
  const errors: string[] = [];
  page.on("pageerror", (error) => errors.push(String(error)));
  page.on("request", (request) => {
    if (!request.url().startsWith(new URL(url).origin)) errors.push(`asked for ${request.url()}`);
  });
  afterTest(async () => {
    await context.close();
    expect(errors).toEqual([]);
  });
  await page.goto(url);
  return page;
}

const focused = 'document.activeElement?.getAttribute("aria-label")';

/** The browser tells the page about a closed dialog a little later. Only then does the page move the focus and remove it. */
async function closeDialog(page: Page): Promise<void> {
  await page.getByRole("dialog").getByRole("button", { name: "Close" }).click();
  await page.locator("dialog").waitFor({ state: "detached" });
}

/** Buttons that reach beyond their section. */
const cutOff = `[...document.querySelectorAll("section button")]
  .filter((button) => button.getBoundingClientRect().right > button.closest("section").getBoundingClientRect().right)
  .map((button) => button.textContent)`;

const row = (page: Page, table: string, text: string) =>
  page.getByRole("region", { name: table }).getByRole("row").filter({ hasText: text });

test("find the counter that runs out, see who holds it, give one hold back, and change a bound", async () => {
  await ask("Q.RULE", "SET", "stock:", "MIN", "0");
  await ask("SET", "stock:shirt", "5");
  await ask("SET", "stock:mug", "900");
  await ask("Q.HOLD", "cart:1", "600000", "OWNER", "anna", "ADD", "stock:shirt", "-4");
  await ask("Q.HOLD", "cart:2", "600000", "OWNER", "ben", "ADD", "stock:shirt", "-1");
  const page = await visit(nodeAt(1).server.httpUrl);
  await page.getByRole("heading", { name: "The cluster is healthy: all 3 nodes are ready." }).waitFor();
  await row(page, "Running low", "stock:shirt").getByText("none").waitFor();
  await page.getByRole("link", { name: "Open holds 2" }).click();
  await page.getByRole("button", { name: "anna" }).click();
  expect(await row(page, "Open holds", "cart:2").count()).toBe(0);
  // What is dear for the node: a process that reads the archive, and a look at all holds.
  const dear: string[] = [];
  page.on("request", (request) => dear.push(...(/\/history|\/v1\/holds\?/.exec(request.url()) ?? [])));
  await row(page, "Open holds", "cart:1").getByRole("link", { name: "stock:shirt" }).click();

  await page.getByRole("heading", { name: "stock:shirt" }).waitFor();
  const figures = page.locator(".figures");
  expect(await figures.innerText()).toMatch(/Value\s+5\s+Held\s+5\s+Available\s+0/);
  await row(page, "Bounds and rules", "Minimum").getByText("rule for stock:").waitFor();
  await page.getByRole("button", { name: "Release cart:1" }).click();
  const dialog = page.getByRole("dialog");
  expect(await dialog.locator("code").innerText()).toBe(`redis-cli -p ${nodeAt(1).server.respPort} Q.RELEASE cart:1`);
  // The command line comes before the deed.
  expect(await ask("Q.AVAILABLE", "stock:shirt")).toBe(0);
  await dialog.getByRole("button", { name: "Release", exact: true }).click();
  await dialog.getByRole("status").waitFor();
  expect(await ask("Q.AVAILABLE", "stock:shirt")).toBe(4);
  // The row goes, and its button with it; what came of it stays until the reader closes it, and the keyboard goes on
  // near there.
  await until(async () => /Available\s+4\b/.test(await figures.innerText()), timeoutMs);
  await row(page, "Holds", "cart:1").waitFor({ state: "detached" });
  expect(await dialog.getByRole("status").innerText()).toBe("Released the amount held on one counter.");
  await closeDialog(page);
  expect(await page.evaluate(focused)).toBe("Holds");

  await page.getByRole("button", { name: "Change bounds of stock:shirt" }).click();
  const [maximum, submit] = [dialog.getByRole("textbox", { name: "Maximum" }), "Change bounds"];
  await maximum.fill("1.5");
  await dialog.getByRole("alert").getByText("is not an integer").waitFor();
  await maximum.fill("-4");
  expect(await dialog.locator("code").innerText()).toContain("Q.BOUND stock:shirt MAX -4");
  await dialog.getByRole("button", { name: submit, exact: true }).click();
  // The server's own words: the minimum is 0.
  await dialog.getByRole("alert").waitFor();
  await maximum.fill("10");
  await dialog.getByRole("button", { name: submit, exact: true }).click();
  await dialog.getByRole("status").getByText("Bounds updated.").waitFor();
  await row(page, "Bounds and rules", "Maximum").getByText("key rule").waitFor();
  await closeDialog(page);
  expect(await page.evaluate(focused)).toBe("Change bounds of stock:shirt");
  expect(await ask("Q.BOUND", "stock:shirt")).toEqual([0, 10, 5, null]);
  // An own minimum, and back to that of the rule.
  await ask("Q.BOUND", "stock:shirt", "MIN", "2");
  await row(page, "Bounds and rules", "Minimum").getByText("key rule").waitFor();
  await page.getByRole("button", { name: "Change bounds of stock:shirt" }).click();
  await dialog.getByRole("textbox", { name: "Minimum" }).fill("");
  expect(await dialog.locator("code").innerText()).toContain("Q.BOUND stock:shirt MIN RULE");
  await dialog.getByRole("button", { name: submit, exact: true }).click();
  await dialog.getByRole("status").waitFor();
  await closeDialog(page);
  expect(await ask("Q.BOUND", "stock:shirt")).toEqual([0, 10, 5, null]);

  // Changes of others appear by themselves.
  await ask("DECRBY", "stock:shirt", "2");
  await until(async () => /Value\s+3\s/.test(await figures.innerText()), timeoutMs);
  expect(dear).toEqual(["/history"]);
  await page.getByRole("button", { name: "Refresh the history" }).click();
  await until(() => dear.length === 2, timeoutMs);
});

test("search finds any counter by its name, also with the keyboard alone", async () => {
  const key = "hits:/käse?a=1#b 100%";
  await ask("SET", key, "9223372036854775807");
  const page = await visit(nodeAt(0).server.httpUrl);
  await page.getByRole("searchbox").focus();
  await page.keyboard.type(key);
  await page.keyboard.press("Enter");
  await page.getByRole("heading", { name: key }).waitFor();
  await until(async () => (await page.locator(".figures").innerText()).replace(/\D/g, "") === "9223372036854775807");
  await page.getByRole("searchbox").fill("absent");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("there is no counter absent").waitFor();
  await page.getByText("No counter name contains this text.").waitFor();
  await page.getByRole("searchbox").fill("käse?");
  await page.keyboard.press("Enter");
  await page.getByRole("region", { name: "Similar names" }).getByRole("link", { name: key }).click();
  await page.getByRole("heading", { name: key }).waitFor();
});

test("a page of another site can neither change something nor show the page in a frame", async () => {
  await ask("SET", "victim", "1");
  const target = nodeAt(0).server.httpUrl;
  const foreign = createServer((_request, response) => {
    response.setHeader("content-type", "text/html");
    response.end(`<form id=f method=post enctype="text/plain" action="${target}/v1/counters/victim:add" target=result>
      <input name='{"delta":"5","a":"' value='"}'></form><iframe name=result></iframe><iframe id=frame src="${target}/"></iframe>`);
  }).listen(0, "127.0.0.2");
  afterTest(() => void foreign.close());
  await new Promise((resolve) => foreign.once("listening", resolve));
  const context = await browser.newContext();
  afterTest(() => context.close());
  const page = await context.newPage();
  await page.goto(`http://127.0.0.2:${(foreign.address() as AddressInfo).port}/`);
  const answered = page.waitForResponse((response) => response.url().endsWith("victim:add"));
  await page.evaluate("document.getElementById('f').submit()");
  expect((await answered).status()).toBe(403);
  const statuses = await page.evaluate(async (url) => {
    const body = JSON.stringify({ delta: "5" });
    const tries: RequestInit[] = [
      { method: "POST", body, mode: "no-cors" },
      { method: "POST", body, headers: { "content-type": "application/json" }, credentials: "include" },
    ];
    return Promise.all(
      tries.map((each) =>
        fetch(`${url}/v1/counters/victim:add`, each).then(
          ({ type }) => type,
          () => "failed",
        ),
      ),
    );
  }, target);
  expect(statuses).toEqual(["opaque", "failed"]);
  expect(await ask("GET", "victim")).toBe("1");
  const frame = page.frames().find((each) => each.parentFrame() !== null && each.name() !== "result");
  expect(await frame?.locator("#page").count()).toBe(0);
});

test("a wrong token is refused, a reader can change nothing, and another user sees more after signing in", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  await admin("SET", "stock:1", "5");
  await admin("Q.BOUND", "stock:1", "MIN", "0");
  const reader = await server.add("office", { read: [""] });
  const page = await visit(`http://127.0.0.1:${server.httpPort}/#/counter/stock%3A1`);
  const signIn = async (token: string): Promise<void> => {
    await page.getByLabel("Token").fill(token);
    await page.getByRole("button", { name: "Sign in" }).click();
  };
  await signIn("wrong");
  await page.getByRole("alert").getByText("was rejected").waitFor();
  await signIn(reader);
  await page.locator(".figures").waitFor();
  expect(await page.getByRole("button", { name: /bounds/ }).count()).toBe(0);
  await page.getByRole("button", { name: "Sign out office" }).click();
  await signIn(adminSecret);
  await page.getByRole("button", { name: "Change bounds of stock:1" }).waitFor();
  // It is in no cookie, and another tab has to sign in itself.
  expect(await page.context().cookies()).toEqual([]);
  const other = await page.context().newPage();
  await other.goto(`http://127.0.0.1:${server.httpPort}/`);
  await other.getByLabel("Token").waitFor();
});

/** The page and its sections, if they are wider than their room. */
const tooWide = `[document.documentElement, ...document.querySelectorAll("section")]
  .filter((element) => element.scrollWidth > element.clientWidth)
  .map((element) => element.ariaLabel ?? "page")`;

test("on a phone, a user with prefixes finds the customer near its limit, with its period, grants, holds and rules", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  for (const command of [
    "Q.RULE SET quota: MAX 10 EVERY year ZONE Europe/Berlin",
    "Q.RULE SET quota:{acme} EXACT MAX 900",
    "Q.PERIOD quota:{acme} EVERY year ZONE Europe/Berlin FROM 2026-01-17",
    "Q.RULE SET secret: MAX 5",
    "MSET quota:{acme} 700 quota:{tiny} 5 secret:{acme} 5",
    `Q.GRANT credit:{acme} payment-7 500 EXPIRES ${Date.now() + 3_600_000}`,
    "Q.HOLD job:3f2b8c1e7a544d09b6e291c0d5a7e4833f2b8c1e7a544d09 600000 ADD quota:{acme} 110 ADD credit:{acme} -110",
  ]) {
    await admin(...command.split(" "));
  }
  const token = await server.add("customer-support-team", { read: ["credit:", "job:"], rules: ["quota:"] });
  const page = await visit(`http://127.0.0.1:${server.httpPort}/`);
  await page.setViewportSize({ width: 390, height: 800 });
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  const open = (name: string): Promise<void> => page.getByRole("link", { name, exact: true }).first().click();
  const see = async (section: string, name: string, text: RegExp): Promise<void> => {
    expect(await row(page, section, name).innerText()).toMatch(text);
    expect(await page.evaluate(tooWide)).toEqual([]);
    expect(await page.locator("main").innerText()).not.toContain("secret");
  };
  await open("Nodes");
  await see("Capacity", "Disk", /iB of .*iB/);
  await open("Keys");
  await see("Prefixes", "credit:", /500/);
  expect(await page.locator(".figures").innerText()).toMatch(/^Keys\s+3\s+Exhausted\s+0$/);
  await see("Prefixes", "quota:", /\s2\s+705\s+110\s+95$/);
  await open("quota:");
  await see("Keys", "tiny", /50%/);
  await open("Limits");
  await see("Near the limit", "acme", /90%/);
  await page.getByRole("region", { name: "Near the limit" }).getByRole("link").first().click();
  await see("Bounds and rules", "Billing period", /year \(Europe\/Berlin\) from 2026-01-17/);
  await see("Holds", "job:", /110/);
  expect(await page.locator(".figures").innerText()).toMatch(/Used\s+700\s+Held\s+110\s+Available\s+90\s+Limit\s+900/);
  await see("Keys of customer acme", "credit:", /500\s+110/);
  await open("credit:{acme}");
  await see("Grants", "payment-7", /500\s+0\s+110\s+390\s/);
  await open("Customer acme");
  await page.getByText(/Billing period: 17 Jan \d+, 00:00:00 CET/).waitFor();
  await see("Limits", "quota:", /700\s+110\s+90\s+900/);
  await see("Holds", "job:", /110/);
  await page.getByText("user customer-support-team needs write access to credit:{acme}").waitFor();
  expect(await page.getByRole("button", { name: /Grant|Revoke/ }).count()).toBe(0);
  await open("Rules");
  await see("Prefix rules", "quota:", /Maximum 10/);
  await see("Key rules", "acme", /Maximum 900/);
  await page.getByRole("textbox", { name: "Prefix" }).fill("quota:{t");
  await page.keyboard.press("Enter");
  await page.getByRole("region", { name: "Key rules" }).getByText("None.").waitFor();
  await see("Prefix rules", "quota:", /Maximum 10/);
});

test("support finds a customer, sees which windows are final, and grants and revokes once", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  for (const command of [
    "Q.RULE SET use: MAX 900 EVERY month KEEP 3",
    "INCRBY use:{acme} 300",
    "Q.NEWPERIOD use:{acme} first",
    "INCRBY use:{acme} 200",
    "Q.HOLD job:7 600000 ADD use:{acme} 50",
    "Q.NEWPERIOD use:{acme} second",
    "INCRBY use:{acme} 10",
    "Q.GRANT credit:{acme} payment-7 500",
    "DECRBY credit:{acme} 120",
  ]) {
    await admin(...command.split(" "));
  }
  const rights = { read: ["use:", "job:"], write: ["credit:"] };
  const page = await visit(`http://127.0.0.1:${server.httpPort}/`);
  await page.getByLabel("Token").fill(await server.add("support", rights));
  await page.keyboard.press("Enter");
  await page.getByRole("searchbox").fill("acme");
  await page.keyboard.press("Enter");
  await row(page, "Holds", "job:7").waitFor();
  const bars = await page.getByRole("list", { name: "Usage by window" }).getByRole("listitem").all();
  const labels = await Promise.all(
    bars.map(async (bar) => (await bar.getAttribute("aria-label"))?.replace(/.*?: /, "")),
  );
  expect(labels).toEqual(["300 used, final", "200 used, not final: held by job:7", "10 used, current"]);

  const dialog = page.getByRole("dialog");
  const button = (name: string) => dialog.getByRole("button", { name, exact: true });
  // The first grant is made, but its reply is lost.
  let grants = 0;
  await page.route(/:grant/, async (route) => {
    const isFirst = ++grants === 1;
    const response = await route.fetch();
    await (isFirst ? route.abort() : route.fulfill({ response }));
  });
  await page.getByRole("button", { name: "Grant credit" }).click();
  await dialog.getByLabel("Amount").fill("70");
  expect(await dialog.locator("code").innerText()).toMatch(/Q.GRANT 'credit:\{acme\}' support-\w+ 70$/);
  await page.evaluate("for (const _ of [1, 2]) document.querySelector('dialog form').requestSubmit()");
  await dialog.getByRole("alert").getByText("may or may not have been applied").waitFor();
  await button("Grant 70").dblclick();
  await dialog.getByRole("status").getByText("nothing was added. The balance is 450.").waitFor();
  expect(grants).toBe(2);
  await closeDialog(page);
  await row(page, "Grants", "support-").waitFor();

  await page.getByRole("button", { name: "Revoke payment-7" }).click();
  // The second click of a double click may land on the dialog that the first has opened.
  await button("Revoke").dispatchEvent("click", { detail: 2 });
  await dialog.getByRole("checkbox", { name: "Chargeback" }).check();
  expect(await admin("GET", "credit:{acme}")).toBe("450");
  await button("Charge back").click();
  await dialog.getByRole("status").getByText("Revoked 380, and charged back 120. The balance is -50.").waitFor();
  await closeDialog(page);
  await row(page, "Grants", "payment-7").waitFor({ state: "detached" });

  // The user loses the right while the dialog is open.
  await page.getByRole("button", { name: "Grant credit" }).click();
  await dialog.getByLabel("Amount").fill("5");
  await server.ask(adminSecret, "PUT", "/v1/users/support", { read: [...rights.read, ...rights.write] });
  await button("Grant 5").click();
  await dialog.getByRole("alert").getByText("user support may not change credit:{acme}").waitFor();
  expect(await admin("GET", "credit:{acme}")).toBe("-50");
});

test("a customer's counter with a rate is a limit, even if it has a minimum", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  await admin(..."Q.RULE SET calls: MIN 0 RATE 10/day".split(" "));
  await admin("INCRBY", "calls:{acme}", "3");
  const page = await visit(`http://127.0.0.1:${server.httpPort}/#/customer/{acme}`);
  await page.getByLabel("Token").fill(adminSecret);
  await page.keyboard.press("Enter");
  expect(await row(page, "Limits", "calls:{acme}").innerText({ timeout: 10_000 })).toMatch(/\b3\s[^]*\b7\s/);
});

test("support sees a customer's plan, usage, passes and refusals, and changes the plan", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  const monthly = { meter: "tokens", included: 1_000, every: "period" };
  const plans = {
    // oxlint-disable-next-line unicorn/no-thenable -- The plans file has this field.
    pro: { monthly: { ...monthly, included: 5_000, then: "credit" } },
    free: {
      requests: { meter: "requests", per: "key", rate: "2/day" },
      running: { concurrent: 3 },
      // oxlint-disable-next-line unicorn/no-thenable -- As above.
      monthly: { ...monthly, then: "credit" },
      trial: { meter: "tokens", max: 500, enforce: false },
    },
  };
  const shared = { provider: { meter: "tokens", max: 9_000 } };
  await admin("Q.PLANS", "APPLY", JSON.stringify({ default: "free", plans, shared }));
  const markup = "<img/src=x/onerror=alert(1)>";
  for (const command of [
    "Q.GRANT api:credit:{acme} payment-7 500",
    "Q.ADMIT api:{acme} USE requests 1 USE tokens 1200 PER key k1",
    "Q.ADMIT api:{acme} ID job-7 FOR 600000 USE requests 1 ESTIMATE tokens 100 PER key k1",
    `Q.ADMIT api:{acme} USE requests 1 USE tokens 0 PER key ${markup}`,
    "Q.ADMIT api:{acme} USE requests 1 PER key k1 PER secret sk-123",
    "Q.ADMIT api:{acme} USE requests 1 PER key k1 PER secret sk-123",
    `Q.ADMIT api:{${markup}} USE tokens 3 PER key k1`,
    "Q.PLAN api:{idle} pro",
  ]) {
    expect(String(await admin(...command.split(" ")))).not.toMatch(/^-/);
  }
  const page = await visit(`http://127.0.0.1:${server.httpPort}/`);
  const search = async (text: string): Promise<void> => {
    await page.getByRole("searchbox").fill(text);
    await page.keyboard.press("Enter");
  };
  const cells = async (table: string, text: string) =>
    (await row(page, table, text).innerText()).replaceAll("\u202f", "").replaceAll(/\s+/g, " ").trim();
  await page.getByLabel("Token").fill(await server.add("office", { read: ["api:"] }));
  await page.keyboard.press("Enter");
  await search("acme");
  expect(await cells("Plan free", "k1")).toMatch(/^requests k1 .*0 2 100% in 2\d h$/);
  expect(await cells("Plan free", markup)).toMatch(/ 1 2 50% in 1\d h$/);
  expect(await cells("Plan free", "running")).toBe("running 3 at once 2 3 33%");
  expect(await cells("This period", "monthly")).toBe("monthly 1000 200 0 0 200");
  expect(await cells("Limits that are not enforced", "trial")).toBe("trial 3");
  expect(await cells("Recent refusals", "requests")).toMatch(/Must wait requests key k1 free 2$/);
  await row(page, "Open passes and holds", "job-7").getByText("pass", { exact: true }).waitFor();
  await row(page, "Grants", "payment-7").waitFor();
  expect(await page.locator("main").innerText()).not.toContain("sk-123");
  expect(await page.getByRole("button", { name: /^Change plan/ }).count()).toBe(0);
  await page.setViewportSize({ width: 360, height: 740 });
  expect(await page.evaluate(tooWide)).toEqual([]);
  await page.setViewportSize({ width: 1280, height: 720 });

  await page.getByRole("link", { name: "Plans", exact: true }).click();
  expect(await cells("Shared limits of api:", "provider")).toContain("7697 9000");
  expect(await cells("Unenforced limits of api:", "acme")).toBe("acme trial 3");
  expect(await cells("Top customers of api:", "acme")).toBe("acme monthly 1000 200 0 0");
  await row(page, "Top customers of api:", markup).getByRole("link").click();
  await row(page, "This period", "monthly").waitFor();
  expect(await page.locator("main img").count()).toBe(0);
  // A customer without counters is found by its plan, or by its full name. A typo is nobody.
  await search("idle");
  await page.getByRole("region", { name: "Plan pro" }).waitFor();
  await search("api:{new}");
  await page.getByRole("region", { name: "Plan free" }).waitFor();
  await search("acmee");
  await page.getByRole("alert").getByText("may not read acmee").waitFor();

  await page.getByRole("button", { name: "Sign out office" }).click();
  await page.getByLabel("Token").fill(await server.add("support", { rules: ["api:"], write: ["api:"] }));
  await page.keyboard.press("Enter");
  await search("acme");
  await row(page, "Open passes and holds", "credit for open passes").waitFor();
  expect(await page.getByRole("button", { name: /^Release/ }).count()).toBe(0);
  // The first change is made, but its reply is lost.
  let changes = 0;
  await page.route(/\/customers\/acme\?/, async (route) => {
    const response = await route.fetch();
    await (route.request().method() === "PUT" && ++changes === 1 ? route.abort() : route.fulfill({ response }));
  });
  await page.getByRole("button", { name: "Change plan of acme" }).click();
  const dialog = page.getByRole("dialog");
  const confirm = dialog.getByRole("button", { name: "Change plan", exact: true });
  expect(await confirm.isDisabled()).toBe(true);
  await dialog.getByRole("combobox").selectOption("pro");
  expect(await dialog.locator("code").innerText()).toMatch(/Q.PLAN 'api:\{acme\}' pro$/);
  expect(await admin("Q.LIMITS", "api:{acme}")).toHaveProperty("0", "free");
  await confirm.click();
  await dialog.getByRole("alert").getByText("may or may not have been applied").waitFor();
  await confirm.click();
  await dialog.getByRole("status").getByText("The plan is now pro.").waitFor();
  await closeDialog(page);
  expect(await cells("Plan pro", "monthly")).toContain("3900 5000");
});

test("support sees what is out on lease, and what a lapsed lease has left unconfirmed", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  const pro = { monthly: { meter: "tokens", included: 5_000, every: "year" } };
  await admin("Q.PLANS", "APPLY", JSON.stringify({ default: "pro", plans: { pro } }));
  for (const lease of [
    "a FOR 1 ESTIMATE tokens 70",
    "b FOR 600000 ESTIMATE tokens 20",
    "c FOR 600000 ESTIMATE tokens 5",
  ])
    expect(await admin(...`Q.ADMIT api:{acme} LEASE ID ${lease}`.split(" "))).toHaveProperty("0", "ALLOWED");
  await expect.poll(() => admin("GET", "api:monthly.unconfirmed:{acme}"), { timeout: 30_000 }).toBe("70");
  const page = await visit(`http://127.0.0.1:${server.httpPort}/`);
  await page.getByLabel("Token").fill(await server.add("office", { read: ["api:"] }));
  await page.keyboard.press("Enter");
  await page.getByRole("searchbox").fill("acme");
  await page.keyboard.press("Enter");
  await page.getByText("Out on lease: 25 of api:monthly:{acme}").waitFor();
  await row(page, "Open passes and holds", "lapsed lease").getByText("70").waitFor();
  expect(await row(page, "This period", "monthly").locator('[data-name="unconfirmed"]').innerText()).toBe("70");
});

test("support gives a customer its first credit, and charges it back when it is used up", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  await admin("INCR", "use:{acme}");
  const page = await visit(`http://127.0.0.1:${server.httpPort}/`);
  await page.getByLabel("Token").fill(await server.add("support", { read: ["use:"], write: ["credit:"] }));
  await page.keyboard.press("Enter");
  await page.getByRole("searchbox").fill("acme");
  await page.keyboard.press("Enter");
  const dialog = page.getByRole("dialog");
  const button = (name: string) => dialog.getByRole("button", { name, exact: true });
  await page.getByRole("button", { name: "Grant credit" }).click();
  await dialog.getByLabel("Amount").fill("70");
  await dialog.getByLabel("ID").fill("payment-7");
  await dialog.getByLabel("Counter").fill("credit:acme");
  await dialog.getByText("This customer's keys must contain {acme}.").waitFor();
  expect(await button("Grant 70").isDisabled()).toBe(true);
  await dialog.getByLabel("Counter").fill("credit:{acme}");
  await button("Grant 70").click();
  await dialog.getByRole("status").getByText("Granted 70. The balance is 70.").waitFor();
  await closeDialog(page);
  await row(page, "Grants", "payment-7").waitFor();

  await admin("DECRBY", "credit:{acme}", "70");
  for (const [id, result] of [
    ["payment-8", "This counter has no grant payment-8, so nothing was revoked."],
    ["payment-7", "Revoked 0, and charged back 70. The balance is -70."],
  ] as const) {
    await page.getByRole("button", { name: "Revoke by ID" }).click();
    await dialog.getByLabel("Grant ID").fill(id);
    await dialog.getByRole("checkbox", { name: "Chargeback" }).check();
    await button("Charge back").click();
    await dialog.getByRole("status").getByText(result).waitFor();
    await closeDialog(page);
  }
});

test("a node that lacks shards counts the seats of the whole cluster, in several requests", async () => {
  const extraArguments = ["--shards", "4", "--replicas", "1"];
  const spread = await LocalCluster.start({
    directory: temporaryDirectory(),
    nodes: 3,
    startTimeoutMs: timeoutMs,
    extraArguments,
  });
  afterTest(() => spread.killNow());
  const { respPort, httpUrl } = (spread.nodes[2] as LocalNode).server;
  const page = await visit(httpUrl);
  await page.getByText(/This node has \d of 4 shards/).waitFor();
  await page.getByRole("link", { name: "Nodes ready 3 of 3" }).click();
  await row(page, "Nodes", "n1").getByText(/MiB$/).waitFor();
  await RawConnection.askOnce(respPort, "Q.RULE", "SET", "seat:", "MIN", "0", "MAX", "1");
  for (let show = 0; show < 300; show++) {
    const seats = Array.from({ length: 400 }, (_, seat) => [`seat:{${show}}:${seat}`, seat < 3 ? "0" : "1"]);
    await RawConnection.askOnce(respPort, "MSET", ...seats.flat());
  }
  const laterPart = page.waitForRequest(/summary.*cursor/);
  await page.goto(`${httpUrl}/#/keys/seat:`);
  await laterPart;
  await page.getByText("Counted on all shards").waitFor();
  expect(await page.locator(".figures").innerText()).toMatch(
    /Keys\s+120\s000\s[^]*Available\s+119\s100\s+Exhausted\s+900/,
  );
  expect(await row(page, "Prefixes", "seat:{0}:").innerText()).toMatch(/400\s+397\s+397/);
  await page.goto(`${httpUrl}/#/nodes`);
  await page.getByText(/^120\s000 keys in all/).waitFor();
});

/** A server with these commands, and a visitor who has signed in with these rights, by default as the admin. */
async function signedIn(commands: readonly string[], view: string, rights?: object) {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  for (const command of commands) expect(String(await admin(...command.split(" ")))).not.toMatch(/^-\D/);
  const page = await visit(`http://127.0.0.1:${server.httpPort}/#/${view}`);
  await page.getByLabel("Token").fill(rights === undefined ? adminSecret : await server.add("support", rights));
  await page.keyboard.press("Enter");
  const dialog = page.getByRole("dialog");
  const button = (name: string) => dialog.getByRole("button", { name, exact: true });
  const open = (link: string) => page.evaluate(`location.hash = ${JSON.stringify(`#/${link}`)}`);
  return { admin, page, dialog, button, open };
}

const textOf = async (page: Page, name: string) =>
  (await page.getByRole("region", { name, exact: true }).textContent()) ?? "";

test("each key's windows are in its own zone, with their end", async () => {
  const { page, open } = await signedIn(
    [
      "Q.RULE SET use: MAX 1000000 EVERY year KEEP 13",
      "Q.RULE SET calls: MAX 10 EVERY year KEEP 13",
      "Q.RULE SET mails: MAX 10 EVERY year KEEP 13",
      "Q.PERIOD calls:{a} EVERY year ZONE America/Los_Angeles FROM 2026-03-01",
      "Q.PERIOD mails:{a} EVERY year ZONE Asia/Tokyo FROM 2026-05-01",
      ...["INCRBY use:{a} 999000", "INCR calls:{a}", "INCR mails:{a}"],
    ],
    "customer/{a}",
  );
  expect(await textOf(page, "Usage of use:{a}")).toMatch(/times in UTC.*1 Jan \d{4}1 Jan \d{4}/);
  expect(await textOf(page, "Usage of mails:{a}")).toMatch(/times in Asia\/Tokyo.*1 May \d{4}/);
  await page.getByText("Billing period of mails:{a}: every year (Asia/Tokyo)").waitFor();
  expect(await row(page, "Limits", "use:{a}").innerText()).toMatch(/1 Jan \d{4}, 00:00:00 UTC/);
  await open("limits/");
  expect(await row(page, "Near the limit", "use:{a}").innerText()).toMatch(/31 Dec \d{4}, 19:00:00 GMT-5/);
  await open("");
  await row(page, "Running low", "use:{a}").waitFor();
  expect(await textOf(page, "Running low")).not.toContain("calls");
});

test("credit goes to the counter that was chosen, once, whatever happens to the reply or the dialog", async () => {
  const rules = ["Q.RULE SET agents: MIN 0", "Q.RULE SET credit: MIN 0", "SET agents:{a} 3"];
  const { admin, page, dialog, button } = await signedIn(rules, "customer/{a}");
  await row(page, "Credit", "credit:{a} does not exist").locator(".empty").waitFor();
  await page.getByRole("button", { name: "Revoke by ID" }).click();
  expect(await dialog.getByLabel("Counter").inputValue()).toBe("");
  await button("Cancel").click();
  const fill = async (id?: string) => {
    await page.getByRole("button", { name: "Grant credit" }).click();
    await dialog.getByLabel("Amount").fill("500");
    await dialog.getByText("To continue, choose or enter the counter.").waitFor();
    await button("credit:{a}").click();
    if (id !== undefined) await dialog.getByLabel("ID").fill(id);
    await button("Grant 500").click();
  };
  for (const [id, result] of [
    ["T-1", "Granted 500"],
    ["T-1 ", "already used"],
  ] as const) {
    await fill(id);
    await dialog.getByRole("status").getByText(result).waitFor();
    await closeDialog(page);
  }

  // The reply is slow, and then lost.
  const replies: ((isLost: boolean) => void)[] = [];
  await page.route(/:grant/, async (route) => {
    const response = await route.fetch();
    const isLost = await new Promise((resolve) => replies.push(resolve));
    await (isLost ? route.abort() : route.fulfill({ response }));
  });
  await fill();
  const id = await dialog.getByLabel("ID").inputValue();
  await dialog.getByText("its outcome is still open").waitFor();
  await closeDialog(page);
  const notice = page.getByRole("group", { name: "Outcome of Grant credit" });
  await notice.getByText("The outcome is still open.").waitFor();
  await until(() => replies.length === 1, timeoutMs);
  replies[0]?.(true);
  await notice.getByText("may or may not have been applied").waitFor();
  await page.reload();
  await page.getByRole("button", { name: "Grant credit" }).click();
  expect(await dialog.getByLabel("ID").inputValue()).toBe(id);
  await button("Grant 500").click();
  await closeDialog(page);
  await until(() => replies.length === 2, timeoutMs);
  replies[1]?.(false);
  await notice.getByText("already used, probably by the earlier attempt").waitFor();
  await notice.getByRole("button", { name: "Dismiss" }).click();
  await notice.waitFor({ state: "detached" });
  expect(await admin("MGET", "agents:{a}", "credit:{a}")).toEqual(["3", "1000"]);
});

test("a change that the browser resends by itself reports what it did", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  await admin("Q.GRANT", "credit:{a}", "first", "5");
  await admin("Q.HOLD", "job", "600000", "ADD", "credit:{a}", "-1");
  const page = await visit(`http://127.0.0.1:${await losingProxy(server.httpPort)}/#/customer/{a}`);
  await page.getByLabel("Token").fill(adminSecret);
  await page.keyboard.press("Enter");
  const results: string[] = [];
  for (const name of ["Grant credit", "Release job", "Revoke first"]) {
    await page.getByRole("button", { name }).click();
    if (name === "Grant credit") await page.getByLabel("Amount").fill("500");
    await page.locator("dialog [type=submit]").click();
    results.push(await page.locator("dialog :is([role=status], [role=alert])").innerText());
    await page.keyboard.press("Escape");
    await page.locator("dialog").waitFor({ state: "detached" });
  }
  expect(results).toEqual([
    "Granted 500. The balance is 505.",
    "Released the amount held on one counter.",
    "Revoked 5. The balance is 500.",
  ]);
});

test("a grant whose outcome is open can be repeated after its notice is gone, and from another counter", async () => {
  const commands = ["Q.GRANT credit:{a} first 5", "Q.GRANT bonus:{a} first 5"];
  const { admin, page, dialog, button, open } = await signedIn(commands, "counter/credit:{a}");
  await page.route(/:grant/, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await page.getByRole("button", { name: "Grant credit" }).click();
  await dialog.getByLabel("Amount").fill("500");
  await button("Grant 500").click();
  await dialog.getByText("may or may not have been applied").waitFor();
  await closeDialog(page);
  await page.getByRole("button", { name: "Dismiss" }).click();
  await page.locator(".notice").waitFor({ state: "detached" });
  await open("counter/bonus:{a}");
  await page.getByRole("heading", { name: "bonus:{a}" }).waitFor();
  await page.getByRole("button", { name: "Grant credit" }).click();
  expect(await dialog.innerText()).toContain("Q.GRANT 'credit:{a}'");
  await button("Grant 500").click();
  await dialog.getByRole("status").getByText("probably by the earlier attempt").waitFor();
  expect(await admin("MGET", "credit:{a}", "bonus:{a}")).toEqual(["505", "5"]);
});

test("a user with the keys of one customer sees it, its holds, and that there may be more", async () => {
  const { page, open } = await signedIn(
    [
      "Q.GRANT credit:{a} secret 5",
      "Q.HOLD job:1 600000 ADD use:{a} 1",
      "Q.HOLD secret 600000 ADD use:{b} 1",
      "INCR use:{a}",
    ],
    "",
    { read: ["use:{a}"] },
  );
  await page.getByRole("link", { name: "Open holds 1" }).waitFor();
  await page.getByRole("searchbox").fill(" a ");
  await page.keyboard.press("Enter");
  await row(page, "Holds", "job:1").waitFor();
  expect(await textOf(page, "Grants")).toContain("not visible to you");
  expect(await page.locator("main").innerText()).not.toMatch(/secret|No custom billing period/);
  await open("rules/");
  await page.getByRole("region", { name: "Prefix rules" }).getByText("not visible to you").waitFor();
});

test("a view shows one state, and its lists go on", async () => {
  const numbers = Array.from({ length: 210 }, (_, at) => 100 + at);
  const { admin, page, dialog, button, open } = await signedIn(
    [
      ...["z:", "use:", "b:"].map((prefix) => `Q.RULE SET ${prefix} MAX 1000`),
      `MSET use:{42} 1 calls:{42} 1 42 1 ${numbers.map((at) => `b:${at} 1000`).join(" ")}`,
      ...numbers.map((at) => `Q.HOLD job:${at} 600000 ADD use:{42} 1`),
    ],
    "counter/42",
  );
  await page.getByRole("link", { name: "Customer 42" }).click();
  const holds = page.getByRole("region", { name: "Holds" });
  await holds.getByText("the oldest 100").waitFor();
  await admin("Q.SETTLE", "job:100");
  await admin("Q.HOLD", "job:new", "600000", "ADD", "use:{42}", "1");
  await page.getByRole("button", { name: "Refresh the customer" }).click();
  await row(page, "Holds", "job:200").waitFor();
  await holds.getByRole("button", { name: "Show more" }).click();
  await row(page, "Holds", "job:new").waitFor();
  expect(await row(page, "Holds", "job:100").count()).toBe(0);

  await open("counter/use:{42}");
  await page.getByRole("button", { name: /^Change bounds/ }).click();
  await dialog.getByRole("textbox", { name: "Maximum" }).fill("777");
  await button("Change bounds").click();
  await row(page, "Keys of customer 42", "use:{42}").getByText("777").waitFor();

  await open("limits/");
  await page.getByRole("button", { name: "Show 40 more" }).click();
  for (const key of ["b:199", "b:249"]) {
    await page.getByRole("button", { name: "Show more" }).click();
    await row(page, "Exhausted", key).waitFor();
  }
  await open("rules/");
  await row(page, "Prefix rules", "z:").waitFor();
  expect(await page.getByRole("region", { name: "Prefix rules" }).getByRole("link").allInnerTexts()).toEqual([
    "b:",
    "use:",
    "z:",
  ]);
});

test("views recover from an outage, and nothing of one user is left for the next", async () => {
  const { page, open } = await signedIn(
    ["Q.RULE SET use: MAX 9", "Q.HOLD job:1 600000 ADD use:a 1", "INCR use:a"],
    "holds",
  );
  await row(page, "Open holds", "job:1").waitFor();
  for (const [view, section] of [
    ["keys/", "Prefixes"],
    ["rules/", "Prefix rules"],
  ] as const) {
    await page.route(/\/v1\//, (route) => route.abort());
    await open(view);
    await page.getByText("Trying again").first().waitFor();
    await page.unrouteAll();
    await row(page, section, "use:").waitFor();
  }
  await open("holds");
  await page.getByRole("button", { name: "Sign out" }).click();
  await page.route(/\/v1\//, (route) => route.abort());
  await page.getByLabel("Token").fill("anything");
  await page.keyboard.press("Enter");
  await page.getByRole("alert").getByText("the token could not be checked").waitFor();
  expect(await page.locator("body").innerText()).not.toContain("job:1");
});

test("long names and large values fit at 920 and 700 px", async () => {
  const [long, large] = ["n".repeat(200), "9223372036854775807"];
  const { page, dialog, button, open } = await signedIn(
    [
      `Q.RULE SET use: MAX ${large} EVERY month KEEP 2`,
      `INCRBY use:{a}${long} 4223372036854775807`,
      `Q.GRANT credit:{a}${long} ${long.slice(100)} 9007199254740991`,
      `Q.HOLD ${long} 600000 ADD use:{a}${long} 1000000000000000000 ADD credit:{a}${long} -1000000000000000`,
    ],
    "",
  );
  for (const [view, section] of [
    ["", "Running low"],
    ["keys/", "Prefixes"],
    ["limits/", "Near the limit"],
    ["nodes", "Capacity"],
    ["customer/{a}", "Holds"],
    [`counter/credit:{a}${long}`, "Keys of customer a"],
  ] as const) {
    await open(view);
    await row(page, section, "").last().waitFor();
    for (const width of [920, 700]) {
      await page.setViewportSize({ width, height: 800 });
      // A chart follows one frame later.
      await expect
        .poll(() => page.evaluate(tooWide), { message: `${view} at ${width} px`, timeout: 5_000 })
        .toEqual([]);
    }
    if (view === "nodes")
      expect((await page.getByRole("heading", { name: "Capacity" }).boundingBox())?.height).toBeLessThan(30);
  }
  for (const name of [/^Change bounds/, /^Revoke n/, /^Release/]) {
    await page.getByRole("button", { name }).click();
    expect(await dialog.evaluate((element) => element.scrollWidth - element.clientWidth)).toBe(0);
    await button("Cancel").click();
    await page.locator("dialog").waitFor({ state: "detached" });
  }
});

test("the page of a node that hangs stops calling the cluster healthy within seconds", async () => {
  const page = await visit(nodeAt(2).server.httpUrl);
  await page.getByRole("heading", { name: "all 3 nodes are ready" }).waitFor();
  const { pid } = nodeAt(2).server;
  process.kill(pid, "SIGSTOP");
  try {
    await page.getByRole("heading", { name: "health is unknown" }).waitFor({ timeout: 8_000 });
    expect(await page.locator("main").innerText()).not.toContain("healthy");
  } finally {
    process.kill(pid, "SIGCONT");
  }
  await page.getByRole("heading", { name: "all 3 nodes are ready" }).waitFor();
});

test("a dead node: the others say which command repairs it, and its own page leads to them", async () => {
  const [watching, dying] = [await visit(nodeAt(0).server.httpUrl), await visit(nodeAt(2).server.httpUrl)];
  for (const page of [watching, dying]) await page.getByRole("heading", { name: "all 3 nodes are ready" }).waitFor();
  await nodeAt(2).server.stop("SIGKILL");
  const { name } = nodeAt(2);
  await watching.getByRole("heading", { name: `but ${name} is unreachable` }).waitFor();
  await watching.getByText(`quipu cluster replace ${name}`).waitFor();
  await dying.getByRole("alert").getByText("This node is not responding (since").waitFor();
  const link = dying.getByRole("link", { name: nodeAt(0).name, exact: true });
  expect(await link.getAttribute("href")).toBe(`${nodeAt(0).server.httpUrl}/`);
  await nodeAt(2).server.restart();
  await watching.getByRole("heading", { name: "all 3 nodes are ready" }).waitFor();
  await dying.getByRole("alert").waitFor({ state: "detached" });
});

test("an admin switches the engine and drains a node; the events are listed, and the charts have points", async () => {
  const page = await visit(`${nodeAt(0).server.httpUrl}/#/nodes`);
  const dialog = page.getByRole("dialog");
  const endpoint = nodeAt(0).server.httpUrl;
  await page.getByRole("button", { name: "Switch log engine" }).click();
  await dialog.getByRole("combobox", { name: "Engine" }).selectOption("multi-paxos");
  expect(await dialog.locator("code").innerText()).toBe(`quipu engine switch multi-paxos --endpoint ${endpoint}`);
  await dialog.getByRole("button", { name: "Switch engine", exact: true }).click();
  await dialog.getByRole("status").waitFor();
  await closeDialog(page);
  await page.getByRole("list", { name: "Events" }).getByText("the log moved from raft to multi-paxos").waitFor();
  await page.getByRole("img", { name: /Chart; last: commands \d/ }).waitFor();
  await page.getByRole("img", { name: /Chart; last: p50 .*, p99 / }).waitFor();

  // The drain outlasts one request.
  const problem = {
    code: "INDOUBT",
    outcome: "unknown",
    detail: "n3 is being drained: shard 0. Run the command again",
  };
  await page.route(/cluster\/requests/, (route) => route.fulfill({ status: 503, json: problem }), { times: 1 });
  await page.getByRole("button", { name: "Drain n3" }).click();
  expect(await dialog.locator("code").innerText()).toBe(`quipu cluster drain n3 --endpoint ${endpoint}`);
  await dialog.getByRole("button", { name: "Drain", exact: true }).click();
  await dialog.getByRole("status").getByText("Before you shut it down, run: quipu cluster remove n3").waitFor();
  await closeDialog(page);
  await row(page, "Nodes", "n3").getByText("drained").waitFor();
  // On a phone, too, each button is whole.
  const desk = page.viewportSize() ?? { width: 1280, height: 720 };
  await page.setViewportSize({ width: 360, height: 740 });
  expect(await page.evaluate(cutOff)).toEqual([]);
  await page.setViewportSize(desk);
  await page.getByRole("button", { name: "Cancel drain of n3" }).click();
  await dialog.getByRole("button", { name: "Resume node", exact: true }).click();
  await dialog.getByRole("status").waitFor();
  await row(page, "Nodes", "n3").getByText("drained").waitFor({ state: "detached" });
});

test("the overview fits on the screen of a laptop, with full tables and long keys", async () => {
  const keys = Array.from({ length: 12 }, (_, index) => `stock:${"long-name:".repeat(12)}${index}`);
  await ask("Q.RULE", "SET", "stock:", "MIN", "0");
  const page = await visit(nodeAt(0).server.httpUrl);
  await page.setViewportSize({ width: 1366, height: 768 });
  await page.getByRole("img", { name: /Chart; last: p50 / }).waitFor();
  await until(async () => {
    for (const key of keys) await ask("INCR", key);
    const counts = await Promise.all(["Running low", "Busiest"].map((name) => row(page, name, "").count()));
    return counts.every((count) => count > 6);
  }, timeoutMs);
  expect(await page.evaluate("document.documentElement.scrollHeight")).toBe(768);
  expect(await page.evaluate(tooWide)).toEqual([]);
});

test("quipu top prints the same once, if nobody looks", async () => {
  const { code, stdout } = await runCli(["top", "--endpoint", nodeAt(0).server.httpUrl]);
  expect(code).toBe(0);
  expect(stdout).toMatch(/^The cluster [^]*\nn1 +(?:leader|voter)/);
});
