/**
 * `npm run screenshots` makes the pictures of the README, `docs/images/page*.png`: a cluster of three nodes with a
 * shop's counters, in a real browser (Debian: chromium). `-- --to DIR` writes them elsewhere, and also those of a dark
 * page and of a phone, to see whether they are good.
 */
import { mkdirSync } from "node:fs";
import path from "node:path";
import { parseArgs } from "node:util";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { TemporaryDirectory } from "@quipu/processes";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { chromium, type Page } from "playwright-core";

const { values } = parseArgs({ options: { to: { type: "string" } } });
const folder = path.resolve(values.to ?? path.join(import.meta.dirname, "../docs/images"));

const articles = ["shirt:blue", "shirt:white", "mug", "poster", "cap", "bag", "book", "pen", "sticker", "scarf"];
const owners = ["shop", "shop", "app", "box-office"];
/** How long the load runs, so that the charts have some points. They get one every 10 s. */
const salesMs = 45_000;
/** The counter whose page is shown. */
const shown = "stock:shirt:blue";
const shownEveryMs = 2_000;

async function fill({ respPort }: LocalNode["server"]): Promise<void> {
  const connection = await RawConnection.open(respPort);
  const ask = (text: string): Promise<unknown> => connection.ask(...text.split(" "));
  await ask("Q.RULE SET stock: MIN 0");
  await ask("Q.RULE SET seats: MIN 0");
  for (const [index, article] of articles.entries()) await ask(`SET stock:${article} ${(index * index + 1) * 17}`);
  await ask(`SET ${shown} 42`);
  await ask("SET seats:friday 3");
  await ask("SET seats:saturday 0");
  await ask("SET visits 1284210");
  for (const [index, owner] of owners.entries())
    await ask(`Q.HOLD cart:${4_711 + index} ${600_000 + index * 60_000} OWNER ${owner} ADD ${shown} -${index + 1}`);
  await ask("Q.HOLD order:88 1200000 OWNER box-office ADD seats:friday -1");
  const endMs = performance.now() + salesMs;
  let nextMs = 0;
  for (let sale = 0; performance.now() < endMs; sale++) {
    await ask("INCR visits");
    if (sale % 3 === 0) await ask("INCR visits:today");
    if (sale % 40 === 0) await ask(`DECR stock:${articles[((sale / 40) % 4) + 5]}`);
    if (performance.now() < nextMs) continue;
    await ask(`DECR ${shown}`);
    nextMs = performance.now() + shownEveryMs;
  }
  connection.close();
}

const desk = { width: 1200, height: 860 };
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
  await page.screenshot({ fullPage: true, path: path.join(folder, `${name}.png`), animations: "disabled" });
  console.log(path.join(folder, `${name}.png`));
}

const directory = new TemporaryDirectory("screenshots");
const cluster = await LocalCluster.prepare({
  directory: directory.path,
  nodes: 3,
  extraArguments: ["--archive", path.join(directory.path, "archive")],
});
const browser = await chromium.launch({
  executablePath: process.env["CHROMIUM"] ?? "/usr/bin/chromium",
  // Chromium's sandbox does not work for root.
  args: process.getuid?.() === 0 ? ["--no-sandbox"] : [],
});
try {
  mkdirSync(folder, { recursive: true });
  await cluster.startAll();
  const [first] = cluster.nodes as readonly [LocalNode];
  await fill(first.server);
  const page = await browser.newPage({ viewport: desk, colorScheme: "light" });
  page.on("console", (message) => console.error(message.text()));
  await page.goto(first.server.httpUrl);
  await page.getByRole("rowheader", { name: "cart:4711" }).waitFor();
  await page.getByRole("img", { name: /Chart/ }).first().waitFor();
  await shoot(page, "page");
  await page.goto(`${first.server.httpUrl}/#/counter/${encodeURIComponent(shown)}`);
  await page.getByRole("rowheader", { name: "cart:4711" }).waitFor();
  await page.getByRole("img", { name: /Chart/ }).waitFor();
  await page.getByRole("region", { name: "History" }).getByRole("table").waitFor();
  await shoot(page, "page-counter");
} finally {
  await browser.close();
  cluster.killNow();
  directory.remove();
}
