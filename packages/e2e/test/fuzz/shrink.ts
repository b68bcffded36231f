/** Makes a failing scenario as small as possible, and prints it. */
import { partsOf, plain, type PlainCommand, type Request, type Scenario, type Step } from "./request.ts";
import { type FailedRun, type RunOptions, runScenario } from "./run.ts";

/** The list without one item, and with one item replaced by a simpler one. */
function* simplerLists<Item>(
  items: readonly Item[],
  simpler: (item: Item) => Iterable<Item>,
): Generator<readonly Item[]> {
  for (const at of items.keys()) yield items.toSpliced(at, 1);
  for (const [at, item] of items.entries()) for (const other of simpler(item)) yield items.with(at, other);
}

function* simplerWords(words: readonly string[]): Generator<readonly string[]> {
  for (const count of [3, 2, 1]) {
    for (let at = words.length - count; at >= 2; at--) yield words.toSpliced(at, count);
  }
  for (const [at, word] of words.entries()) if (word.length > 200) yield words.with(at, "a");
}

function* simplerPlain({ words }: PlainCommand): Generator<PlainCommand> {
  for (const other of simplerWords(words)) yield plain(...other);
}

function* simplerRequests(request: Request): Generator<Request> {
  yield* partsOf(request);
  if (request.type === "plain") yield* simplerPlain(request);
  else if (request.type === "wrapper") for (const inner of simplerRequests(request.inner)) yield { ...request, inner };
  else if (request.type === "script") {
    if (request.ending !== "return r") yield { ...request, ending: "return r" };
    for (const parts of simplerLists(request.parts, simplerPlain)) yield { ...request, parts };
  } else for (const parts of simplerLists(request.parts, simplerRequests)) yield { ...request, parts };
  if (request.type === "wrapper" || request.type === "list") {
    for (const words of simplerWords(["", ...request.words])) yield { ...request, words: words.slice(1) };
  }
}

function* simplerSteps(step: Step): Generator<Step> {
  if (step.type !== "send") return;
  if (step.client.endsWith("shop")) yield { ...step, client: "admin" };
  for (const requests of simplerLists(step.requests, simplerRequests))
    if (requests.length > 0) yield { ...step, requests };
}

/** Each try starts two nodes, so the search is limited. */
const triesMax = 600;
/** Steps of all tries together. */
const stepsMax = 4_000;

/** Returns the run of the smallest scenario that was found to fail in the same way. */
export async function shrink(
  scenario: Scenario,
  failed: FailedRun,
  options: Omit<RunOptions, "coverage">,
): Promise<FailedRun> {
  let best = { steps: scenario.steps.slice(0, failed.steps), failed };
  let tries = 0;
  let stepsRun = 0;
  const fails = async (steps: readonly Step[]): Promise<boolean> => {
    tries += 1;
    stepsRun += steps.length;
    if (tries > triesMax || stepsRun > stepsMax) return false;
    // A failure before the restarts at the end does not need them.
    const hasEnding = failed.steps > scenario.steps.length;
    const run = await runScenario({ ...scenario, steps }, { ...options, hasEnding });
    if (run?.failure.kind !== failed.failure.kind) return false;
    best = { steps: steps.slice(0, run.steps), failed: run };
    return true;
  };
  for (let count = best.steps.length - 1; count >= 1; count = Math.floor(count / 2)) {
    for (let at = 0; at + count <= best.steps.length;) if (!(await fails(best.steps.toSpliced(at, count)))) at += count;
  }
  // After a success, the search goes on at the same place in the new list of candidates.
  for (let hasShrunk = true; hasShrunk;) {
    hasShrunk = false;
    for (let at = 0; tries < triesMax;) {
      const candidate = [...simplerLists(best.steps, simplerSteps)][at];
      if (candidate === undefined) break;
      if (await fails(candidate)) hasShrunk = true;
      else at += 1;
    }
  }
  return best.failed;
}

/** The commands, what is wrong, and how to repeat it. */
export function report(seed: number, { failure, transcript }: FailedRun): string {
  const message = `${failure.check}: ${failure.message}`.split("\n").map((line) => `# ${line}`);
  return [...transcript, ...message, `# repeat with: npm run fuzz -- --seed ${seed}`].join("\n");
}
