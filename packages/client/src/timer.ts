/** A timer of any length, in any runtime. */

/** The longest delay of setTimeout, 25 days. With a longer one, it fires at once. */
const timerMsMax = 2 ** 31 - 1;

/** Returns a function that cancels the timer. */
export function setTimer(delayMs: number, callback: () => void): () => void {
  let timer: ReturnType<typeof setTimeout>;
  const wait = (leftMs: number): void => {
    timer = leftMs > timerMsMax ? setTimeout(wait, timerMsMax, leftMs - timerMsMax) : setTimeout(callback, leftMs);
  };
  wait(delayMs);
  return () => clearTimeout(timer);
}
