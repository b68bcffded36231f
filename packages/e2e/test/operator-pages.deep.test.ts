/** Runs the commands of docs/operate as written, on real processes. operator-pages/tours.ts has the order. */
import { postgresMissing } from "@quipu/processes";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { expect, test, vi } from "vitest";
import { Site } from "./operator-pages/site.ts";
import { blocksToRun, type Tour, tours } from "./operator-pages/tours.ts";

async function follow(tour: Tour, site: Site): Promise<void> {
  if (tour.needsDatabase) await site.startDatabase();
  await tour.prepare?.(site);
  for (const { page, text, shown } of tour.pages.flatMap(blocksToRun)) {
    for (const [part, step] of Object.entries(tour.before ?? {})) if (text.includes(part)) await step(site);
    if (shown === undefined) await site.run(text);
    else await site.until(text, (output) => expect(output.slice(0, shown.length), `${page}: ${text}`).toBe(shown));
  }
  await tour.check?.(site);
}

// Each running child process has a listener for the exit of this one.
process.setMaxListeners(50);

// The tours spend much of their time waiting for the servers' timers, so two run at a time. More would starve the nodes.
vi.setConfig({ maxConcurrency: 2 });
for (const tour of tours) {
  const isMissing = !hasRedis() || (tour.needsDatabase === true && postgresMissing() !== undefined);
  test.skipIf(isMissing).concurrent(`${tour.title}: ${tour.pages.join(", ")}`, async ({ onTestFinished }) => {
    const site = await Site.open();
    onTestFinished(() => site.close());
    await follow(tour, site);
  });
}
