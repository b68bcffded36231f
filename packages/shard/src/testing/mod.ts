/** Helpers for the tests of other packages, and the inner parts that only those need. */
export { text } from "./busy-machine.ts";
export { ManualClock } from "./manual-clock.ts";
export { RecordingCaller } from "./recording-caller.ts";
