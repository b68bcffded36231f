/** The shards of a busy node submit their records together; those of a quiet node do not wait. */
import { expect, test } from "vitest";
import { GroupCommit } from "../src/replica/group-commit.ts";
import { RecordingCaller } from "../src/testing/recording-caller.ts";
import { world } from "./replica-world.ts";
import { ScriptedLog } from "./scripted-log.ts";

/** A clock whose turns end when the test says so. As in Node, an exception in one callback does not skip the others. */
class Turns {
  now = 1;
  #ends: (() => void)[] = [];

  endOfTurn(callback: () => void): void {
    this.#ends.push(callback);
  }

  end(): void {
    const ends = this.#ends;
    this.#ends = [];
    for (const end of ends) {
      try {
        end();
      } catch {
        // The exception would end the process.
      }
    }
    this.now += 1;
  }
}

/** Returns the turns in which three submissions leave, if each is made one turn after the previous one. */
function leavesAt(inProgress: number): readonly number[] {
  const turns = new Turns();
  const groupCommit = new GroupCommit(turns);
  groupCommit.count(inProgress);
  const left: number[] = [];
  for (let come = 0; turns.now <= 10; come++) {
    if (come < 3) groupCommit.schedule(() => left.push(turns.now));
    turns.end();
  }
  return left;
}

test("with few records in progress, each is submitted at the end of its turn", () => {
  expect(leavesAt(3)).toEqual([1, 2, 3]);
});

test("with many records in progress, they are submitted together, a few turns after the first", () => {
  expect(leavesAt(4)).toEqual([6, 6, 6]);
});

test("a failing submission does not delay others", () => {
  const turns = new Turns();
  const groupCommit = new GroupCommit(turns);
  groupCommit.count(4);
  let hasLeft = false;
  groupCommit.schedule(() => {
    throw new Error("broken");
  });
  groupCommit.schedule(() => (hasLeft = true));
  for (let turn = 0; turn < 10; turn++) turns.end();
  expect(hasLeft).toBe(true);
});

/** Records the calls of replicas. */
class Watched extends GroupCommit {
  inProgress = 0;
  scheduled = 0;

  override count(change: number): void {
    this.inProgress += change;
    super.count(change);
  }

  override schedule(submit: () => void): void {
    this.scheduled += 1;
    super.schedule(submit);
  }
}

test.each(["kept-and-acknowledged", "refused", "closed"] as const)(
  "a replica uses it, and a record that was %s is no longer in progress",
  async (fate) => {
    const log = new ScriptedLog();
    const made: { groupCommit?: Watched } = {};
    const { clock, replica, add } = await world({}, log, 1, (of) => (made.groupCommit = new Watched(of)));
    const groupCommit = made.groupCommit as Watched;
    expect(groupCommit).toMatchObject({ inProgress: 0, scheduled: 0 });
    log.automatic = false;
    add(new RecordingCaller(), 1, "a");
    await clock.settle();
    expect(groupCommit).toMatchObject({ inProgress: 1, scheduled: 1 });
    if (fate === "closed") replica.close();
    else log.settle(fate);
    await clock.settle();
    expect(groupCommit.inProgress).toBe(0);
  },
);
