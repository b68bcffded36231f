/** Helpers for the tests of other packages, and internal parts that only those tests need. */
export { text } from "./busy-machine.ts";
export { ManualClock } from "./manual-clock.ts";
export { RecordingCaller } from "./recording-caller.ts";
