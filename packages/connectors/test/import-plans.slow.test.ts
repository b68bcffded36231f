/** Plans, the plan of each customer and their counters survive an export and an import. */
// oxlint-disable unicorn/no-thenable -- The plans file has this field.
import { writeFileSync } from "node:fs";
import path from "node:path";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { exportAll } from "../src/import-export/export.ts";
import { importFile } from "../src/import-export/import-file.ts";
import { InputFile } from "../src/import-export/input-file.ts";
import { QuipuReader } from "../src/import-export/quipu-reader.ts";

const root = temporaryDirectory();

async function openQuipu() {
  const { port, client } = await openShardedServer();
  const address = `quipu://127.0.0.1:${port}`;
  const target = await connect(address);
  afterTest(() => target.close());
  const exported = async (): Promise<string> => {
    const reader = await QuipuReader.open(address);
    let text = "";
    const write = async (part: Uint8Array): Promise<void> => void (text += Buffer.from(part).toString());
    await exportAll({ reader, format: "jsonl", prefix: "", write }).finally(() => reader.close());
    return text;
  };
  const load = (text: string) => {
    const file = path.join(root, `${port}.jsonl`);
    writeFileSync(file, text);
    return InputFile.with(file, (input) =>
      importFile({ targetOf: () => Promise.resolve(target), input, format: "jsonl", overwrites: false }),
    );
  };
  const apply = (file: object) => target.bulk.runIdempotent(["Q.PLANS", "APPLY", JSON.stringify(file)]);
  return { ask: (line: string) => client.ask(line), exported, load, apply };
}

const fileWith = (enforce: boolean) => ({
  default: "free",
  period: { every: "year", zone: "Europe/Berlin" },
  plans: {
    free: { yearly: { meter: "tokens", included: 10, every: "period" } },
    pro: {
      yearly: { meter: "tokens", included: 100, then: "credit", every: "period" },
      total: { meter: "tokens", max: 150, enforce },
      calls: { meter: "requests", rate: "10/week" },
    },
  },
});

test("the copy decides as the original does, also for a customer in debt and above its limits", async () => {
  const [source, copy] = [await openQuipu(), await openQuipu()];
  await source.apply(fileWith(false));
  await source.apply(fileWith(true));
  const lines = [
    "Q.RULE SET api:credit: WARN BELOW 10",
    ...["idle", "acme", "debtor", "moved"].map((name) => `Q.PLAN api:{${name}} pro`),
    "Q.PERIOD api:{acme} EVERY year FROM 2020-05-17",
    "Q.RULE SET api:yearly.paid:{acme} EXACT MAX 40",
    "Q.GRANT api:credit:{acme} payment 50",
    "Q.ADMIT api:{acme} USE tokens 120 USE requests 3",
    "Q.ADMIT api:{debtor} ID job ESTIMATE tokens 1",
    "Q.REPORT api:{debtor} job FINISH TOTAL tokens 200",
    "Q.ADMIT api:{moved} USE tokens 60",
    "Q.PLAN api:{moved} free",
  ];
  for (const line of lines) expect(await source.ask(line), line).not.toMatch(/^-/);
  const text = await source.exported();
  expect(await copy.load(text)).toMatchObject({ badLineCount: 0, problems: [] });
  // The time at which a rate will have drained is computed anew.
  const sorted = (all: string) =>
    all
      .replaceAll(/(api:calls.*)"expiresAtMs":"\d+"/g, "$1")
      .split("\n")
      .toSorted();
  expect(sorted(await copy.exported())).toEqual(sorted(text));
  expect(await copy.ask("Q.USAGE api: TOP 9")).toBe(await source.ask("Q.USAGE api: TOP 9"));
  expect(await copy.ask("Q.ADMIT api:{debtor} USE requests 1")).toMatch(/PAY|NEVER/);
  expect(await copy.ask("GET api:credit:{debtor}")).toContain("-100");
  expect(await copy.ask("Q.PLAN api:{idle} DEFAULT")).toContain("pro");
});

test("a bad line of plans is found before anything is imported", async () => {
  const { load, ask } = await openQuipu();
  const report = await load(
    '{"key":"a","value":"1"}\n{"plans":{"pro":{"x":{"max":1}}}}\n{"customer":"acme","plan":"pro"}\n',
  );
  expect(JSON.stringify(report)).toMatch(/plans.pro.x.meter: missing.*customer: expected a prefix and a hash tag/);
  expect(await ask("DBSIZE")).toBe(":0\r\n");
});
