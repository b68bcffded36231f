/** Settings of a server that clients can change with CONFIG SET, until the server stops. */

/** No command of the fast path takes this long. */
const shortestNotedMicroseconds = 1_000;

/** Settings of a server that clients can change. */
export class ServerSettings {
  /** Commands that take longer, in microseconds, appear in the SLOWLOG. Negative: none. */
  slowlogLogSlowerThan = 10_000;
  /** Number of commands that SLOWLOG keeps. */
  slowlogMaxLen = 128;
  /** Which notifications clients want. Quipu sends all that they subscribe to. */
  notifyKeyspaceEvents = "";
  /** Commands that take longer, in milliseconds, appear in LATENCY. 0: none. */
  latencyMonitorThreshold = 0;

  /** True if the threshold is so low that commands of the fast path may appear. Then each is timed, which is slower. */
  get notesFastCommands(): boolean {
    return this.slowlogLogSlowerThan >= 0 && this.slowlogLogSlowerThan < shortestNotedMicroseconds;
  }
}
