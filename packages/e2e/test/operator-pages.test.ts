/** Checks that operator-pages.deep.test.ts leaves out no block of docs/operate by accident, and that alerts have runbooks. */
import { readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { blocksOf, pages, readPage } from "./operator-pages/blocks.ts";
import { blocksToRun, notRun, tours } from "./operator-pages/tours.ts";

test("every block is either part of a tour or listed with a reason", () => {
  const toured = new Set(tours.flatMap((tour) => tour.pages));
  expect(pages.filter((page) => !toured.has(page)).flatMap(blocksToRun)).toEqual([]);
});

test("shell commands are in `sh` blocks, where the tours find them", () => {
  for (const page of pages) {
    const languages = [...readPage(page).matchAll(/^ *```(.*)\n[^]*?^ *```$/gm)].map(([, language]) => language);
    for (const language of languages) expect(["sh", "text", "yaml", "sql", "js", "ts"], page).toContain(language);
  }
});

test("each exception and each extra step names exactly one block", () => {
  const named = [
    ...notRun.map(([page, part]) => ({ part, blocks: blocksOf(page) })),
    ...tours.flatMap((tour) =>
      Object.keys(tour.before ?? {}).map((part) => ({ part, blocks: tour.pages.flatMap(blocksToRun) })),
    ),
  ];
  for (const { part, blocks } of named)
    expect(
      blocks.filter(({ text }) => text.includes(part)),
      part,
    ).toHaveLength(1);
});

test("each alert links to its own complete runbook, and each runbook has an alert", () => {
  const rules = readFileSync(path.resolve(import.meta.dirname, "../../../deploy/prometheus/quipu.rules.yaml"), "utf8");
  const nameOf = (section: string): string => section.slice(0, section.indexOf("\n"));
  const alerts = rules.split(/^ *- alert: /m).slice(1);
  const runbooks = readPage("runbooks.md").split(/^### /m).slice(1);
  expect(alerts.length).toBeGreaterThan(20);
  expect(runbooks.map(nameOf).toSorted()).toEqual(alerts.map(nameOf).toSorted());
  for (const alert of alerts)
    expect(alert).toContain(`runbook_url: docs/operate/runbooks.md#${nameOf(alert).toLowerCase()}\n`);
  for (const runbook of runbooks) expect(runbook).toMatch(/\*\*Impact:\*\*.*\*\*Check:\*\*.*\*\*Fix:\*\*/s);
});
