/** Settings of a server that clients can change with CONFIG SET, until the server stops. */

/** No command of the fast path takes this long, so a slow log threshold from here on ignores them. */
const shortestNotedMicroseconds = 1_000;

/** Settings of a server that clients can change. */
export class ServerSettings {
  /** Commands that take longer than this, in microseconds, appear in the SLOWLOG. A negative value disables it. */
  slowlogLogSlowerThan = 10_000;
  /** Number of commands that SLOWLOG keeps. */
  slowlogMaxLen = 128;
  /**
   * The value of `notify-keyspace-events`. It has no effect: Quipu sends all notifications that a client subscribes to.
   */
  notifyKeyspaceEvents = "";
  /** Commands that take longer than this, in milliseconds, appear in LATENCY. 0 disables it. */
  latencyMonitorThreshold = 0;

  /**
   * True if the slow log's threshold is so low that commands of the fast path may exceed it. Then each is timed, which
   * is slower.
   */
  get notesFastCommands(): boolean {
    return this.slowlogLogSlowerThan >= 0 && this.slowlogLogSlowerThan < shortestNotedMicroseconds;
  }
}
