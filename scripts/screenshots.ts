/**
 * `npm run screenshots` makes the pictures of the README, `docs/images/page*.png`: a cluster of three nodes with a
 * reseller's budgets and a shop's stock, in a real browser (Debian: chromium). `-- --to DIR` writes them elsewhere, with
 * all other views, and also in the dark and on a phone, to see whether they are good.
 */
import { mkdirSync } from "node:fs";
import path from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { parseArgs } from "node:util";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { submit } from "@quipu/shard";
import { testApplication } from "@quipu/testkit/fixtures/http-application";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { chromium, type Page } from "playwright-core";
import { memoryReplica } from "quipudb/embedded/memory-replica";
import { TestTime } from "quipudb/embedded/test-time";
import { planCommand } from "quipudb/http/counter-commands";

const { values } = parseArgs({ options: { to: { type: "string" } } });
const folder = path.resolve(values.to ?? path.join(import.meta.dirname, "../docs/images"));

const secret = "the-secret-of-the-screenshots";
const names = ["acme", "globex", "initech", "umbrella", "hooli", "stark", "wayne", "tyrell", "wonka", "soylent"];
const customers = names.flatMap((name) => ["", "-labs", "-eu", "-ai", "-dev", "-shop"].map((unit) => name + unit));
/** How long the load runs, so that the charts have some points. They get one every 10 s. */
const loadMs = 45_000;
const dayMs = 86_400_000;

type Ask = (command: string) => Promise<unknown>;

const job = (customer: string, tokens: number): string =>
  `ADD credit:{${customer}} -${tokens} ADD quota:month:{${customer}} ${tokens} ADD quota:day:{${customer}} ${tokens}`;

const batch = "batch:{acme}:88";

const plans = `{"default":"free","plans":{
  "free":{"monthly":{"meter":"tokens","included":100000,"every":"period"}},
  "pro":{
    "requests":{"meter":"requests","per":"key","rate":"600/hour","burst":20},
    "running":{"concurrent":8},
    "session":{"meter":"tokens","max":2000000,"every":"5h","from":"first-use"},
    "monthly":{"meter":"tokens","included":1000000,"then":"credit","every":"period"},
    "daily":{"meter":"tokens","max":1000000,"every":"day","enforce":false}}},
  "shared":{"provider":{"meter":"tokens","rate":"50000000/hour"}}}`.replaceAll(/\s/g, "");

async function fillPlans(ask: Ask): Promise<void> {
  await ask(`Q.PLANS APPLY ${plans}`);
  await ask("Q.PLAN api:{northwind} pro");
  await ask("Q.GRANT api:credit:{northwind} payment-88 2000000");
  for (const id of ["chat-4711", "chat-4712"])
    await ask(`Q.ADMIT api:{northwind} ID ${id} FOR 600000 USE requests 1 ESTIMATE tokens 8000 PER key web`);
  for (let count = 0; count < 26; count++)
    await ask("Q.ADMIT api:{northwind} USE requests 1 USE tokens 61250 PER key batch");
  await ask("Q.ADMIT api:{northwind} USE requests 1 USE tokens 900000 PER key web");
  await ask("Q.ADMIT api:{contoso} USE tokens 48200");
}

async function fill(ask: Ask): Promise<void> {
  await ask("Q.RULE SET credit: MIN 0 WARN BELOW 10000");
  await ask("Q.RULE SET quota:month: MAX 1000000 EVERY month ZONE Europe/Berlin KEEP 12 WARN ABOVE 90%");
  await ask("Q.RULE SET quota:day: MAX 250000 EVERY day ZONE Europe/Berlin");
  await ask("Q.RULE SET seat: MIN 0 MAX 1");
  await ask("Q.RULE SET stock: MIN 0");
  await ask("MSET stock:shirt 19 stock:mug 85 visits 1284210");
  for (let seat = 0; seat < 180; seat++)
    await ask(`SET seat:{hamlet}:${"ABCDEF"[seat % 6]}${Math.floor(seat / 6) + 1} ${seat < 2 ? 0 : 1}`);
  for (const [index, customer] of customers.entries()) {
    const limit = [5_000_000, 1_000_000, 20_000_000][index % 3] as number;
    await ask(`Q.RULE SET quota:month:{${customer}} EXACT MAX ${limit}`);
    await ask(`Q.PERIOD quota:month:{${customer}} EVERY month ZONE Europe/Berlin FROM 2026-01-${10 + (index % 18)}`);
    await ask(`INCRBY quota:month:{${customer}} ${Math.round((limit * (((index * 37 + 88) % 100) + 1)) / 100)}`);
    await ask(`Q.GRANT credit:{${customer}} trial 300000 EXPIRES ${Date.now() + 9 * dayMs}`);
    if (index % 4 === 0)
      await ask(`Q.GRANT credit:{${customer}} payment-${4_711 + index} 2000000 EXPIRES ${Date.now() + 300 * dayMs}`);
  }
  for (const [index, customer] of ["acme", "acme", "hooli"].entries())
    await ask(`Q.HOLD job:{${customer}}:${4_711 + index} 900000 OWNER gateway ${job(customer, 8_000)}`);
  await ask(`Q.HOLD ${batch} ${10 * dayMs} OWNER batch ADD quota:month:{acme} 400000`);
  await ask("Q.HOLD 3f2b8c1e-7a54-4d09-b6e2-91c0d5a7e483 1200000 OWNER box-office ADD seat:{hamlet}:C1 -1");
  const endMs = performance.now() + loadMs;
  for (let count = 0; performance.now() < endMs; count++) {
    await ask(`Q.TRANSACTION ${job(customers[count % 3 === 0 ? 0 : count % 59] as string, 40 + (count % 170))}`);
    await delay(20);
  }
  await fillPlans(ask);
}

/**
 * A cluster cannot be a year old within a minute. So the page reads the customer from a replica in memory, whose clock is
 * moved through the months.
 */
async function serveOldCustomer(page: Page): Promise<() => Promise<void>> {
  const nowMs = Date.now();
  const start = new Date(nowMs - 4 * dayMs);
  const monthMs = (ago: number): number =>
    new Date(start).setUTCMonth(start.getUTCMonth() - ago, Math.min(28, start.getUTCDate()));
  const time = new TestTime(monthMs(11));
  const now = (): number => time.wallMs();
  const replica = await memoryReplica(time, {
    timeSource: { monotonicMs: now, wallMs: now },
    limits: { dirtyEntriesMax: Infinity, requestDeadlineMs: Infinity },
  });
  const http = await testApplication(replica);
  const run = async (command: string): Promise<void> => {
    const { outcome } = await submit(replica, planCommand(0, command.split(" ")).operation);
    if (outcome.type === "error") throw new Error(`${command}: ${outcome.code}`);
  };
  const [zone, from] = ["Europe/Berlin", new Date(monthMs(11)).toISOString().slice(0, 10)];
  const rules = [
    { prefix: "credit:", min: "0" },
    { prefix: "quota:month:", max: "3000000", every: "month", keep: "12" },
    { prefix: "quota:day:", max: "250000", every: "day", zone, keep: "7" },
  ];
  await http.send("PUT", "/v1/rules", { rules });
  await run(`Q.PERIOD quota:month:{acme} EVERY month ZONE ${zone} FROM ${from}`);
  for (const [index, used] of [420, 910, 1_380, 0, 1_720, 2_460, 3_000, 3_350, 3_120, 4_270, 4_480].entries()) {
    await time.move(replica, () => monthMs(11 - index) + 3 * dayMs);
    if (index === 7) await run("Q.BOUND quota:month:{acme} MAX 5000000");
    await run(`INCRBY quota:month:{acme} ${used * 1_000}`);
  }
  await run(`Q.HOLD ${batch} ${40 * dayMs} ADD quota:month:{acme} 400000`);
  await run(`Q.GRANT credit:{acme} trial 900000 EXPIRES ${nowMs + 9 * dayMs}`);
  await run(`Q.GRANT credit:{acme} next-month 500000 STARTS ${monthMs(-1)} EXPIRES ${monthMs(-2)}`);
  await run("Q.GRANT credit:{acme} payment-4711 2000000");
  for (const [index, used] of [148_200, 96_400, 212_900, 187_300, 71_249].entries()) {
    await time.move(replica, () => nowMs - (4 - index) * dayMs);
    await run(`Q.HOLD job:${index} 1000 ${job("acme", used)}`);
    await run(`Q.SETTLE job:${index}`);
  }
  await run(`Q.HOLD job:{acme}:4711 900000 ${job("acme", 16_000)}`);
  await page.route(/\/v1\/customers\/%7Bacme/, async (route) => {
    const { pathname, search } = new URL(route.request().url());
    await route.fulfill({ json: (await http.send("GET", pathname + search)).body });
  });
  return () => http.application.close().then(() => replica.close());
}

/** Each view with the section that loads last. The documentation shows the first six. */
const views = [
  ["page", "", "Running low"],
  ["page-customer", "customer/{acme}", "Holds"],
  ["page-counter", "counter/quota:month:{acme}", "History"],
  ["page-limits", "limits/quota:", "Near the limit"],
  ["page-plan", "customer/{northwind}", "Open passes and holds"],
  ["page-plans", "plans", "Top customers of api:"],
  ["page-nodes", "nodes", "Shards"],
  ["page-holds", "holds", "Open holds"],
  ["page-credit", "counter/credit:{acme}", "History"],
  ["page-keys", "keys/", "Prefixes"],
  ["page-seats", "keys/seat:{hamlet}:", "Keys"],
  ["page-rules", "rules/", "Key rules"],
] as const;

const desk = { width: 1366, height: 768 };
/** The narrowest phone screen in common use. */
const phone = { width: 360, height: 740 };

async function shoot(page: Page, name: string): Promise<void> {
  await save(page, name);
  if (values.to === undefined) return;
  await page.emulateMedia({ colorScheme: "dark" });
  await save(page, `${name}-dark`);
  await page.setViewportSize(phone);
  await save(page, `${name}-phone-dark`);
  await page.emulateMedia({ colorScheme: "light" });
  await save(page, `${name}-phone`);
  await page.setViewportSize(desk);
}

async function save(page: Page, name: string): Promise<void> {
  // The charts are drawn after the next frame.
  await page.evaluate("new Promise((drawn) => requestAnimationFrame(() => requestAnimationFrame(drawn)))");
  const fullPage = (await page.getByRole("dialog").count()) === 0;
  await page.screenshot({ fullPage, path: path.join(folder, `${name}.png`), animations: "disabled" });
  console.log(path.join(folder, `${name}.png`));
}

const directory = new TemporaryDirectory("screenshots");
const cluster = await LocalCluster.prepare({
  directory: directory.path,
  nodes: 3,
  extraArguments: ["--archive", path.join(directory.path, "archive"), "--shards", "2"],
  environment: { QUIPU_ADMIN_SECRET: secret },
});
const browser = await chromium.launch({
  executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium",
  // Chromium's sandbox does not work for root.
  args: process.getuid?.() === 0 ? ["--no-sandbox"] : [],
});
try {
  mkdirSync(folder, { recursive: true });
  await cluster.startNodes();
  const [first] = cluster.nodes as readonly [LocalNode];
  const connection = await RawConnection.open(first.server.respPort);
  await connection.ask("AUTH", secret);
  await fill((command) => connection.ask(...command.split(" ")));
  connection.close();
  const page = await browser.newPage({ viewport: desk, colorScheme: "light" });
  page.on("console", (message) => console.error(message.text()));
  const closeOldCustomer = await serveOldCustomer(page);
  await page.goto(first.server.httpUrl);
  await page.getByLabel("Token").fill(secret);
  await page.keyboard.press("Enter");
  for (const [name, link, section] of values.to === undefined ? views.slice(0, 6) : views) {
    await page.goto(`${first.server.httpUrl}/#/${link}`);
    await page.getByRole("region", { name: section, exact: true }).getByRole("row").first().waitFor();
    if (section === "History" || link === "" || link === "nodes")
      await page.getByRole("img", { name: /Chart/ }).first().waitFor();
    await shoot(page, name);
  }
  for (const name of values.to === undefined ? [] : ["Grant credit", "Revoke trial"]) {
    await page.goto(`${first.server.httpUrl}/#/customer/{acme}`);
    await page.getByRole("button", { name }).click();
    if (name === "Grant credit") await page.getByLabel("Amount").fill("250000");
    await shoot(page, `page-${name.toLowerCase().replace(" ", "-")}`);
    await page.keyboard.press("Escape");
  }
  await closeOldCustomer();
} finally {
  await browser.close();
  cluster.killNow();
  directory.remove();
}
