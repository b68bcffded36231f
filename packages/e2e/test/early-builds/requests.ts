/** What the test of `npm run migrate` asks of the builds before 1.0.0, and again of today's. */

export const commits = ["5c64e61b", "26efaf5e", "f026acd"] as const;
export type Commit = (typeof commits)[number];

export interface Requests {
  /** Run once, on the old build. */
  readonly setup: readonly string[];
  /** Run on the old build. A retry gets the same reply, and changes nothing. */
  readonly changes: readonly string[];
  /** Like `changes`, but their first reply can be lost with the old log. */
  readonly logged: readonly string[];
  /** They get the same replies before and after the migration. */
  readonly questions: readonly string[];
  /** Run last, on today's build, with the replies that they must get. */
  readonly sequel: Readonly<Record<string, unknown>>;
}

const first: Requests = {
  setup: [
    "MSET a 100 b 100 text hello big 9007199254740993 gone 1 {t}old 5 x 1 y 1",
    "PEXPIREAT text 4102444800000",
    "SET seats 3",
    "Q.BOUND seats MIN 0 MAX 5",
    ...["SELECT 3", "SET three 3", "SELECT 0"],
  ],
  changes: [
    "Q.ONCE add DECRBY a 1",
    "Q.ONCE float INCRBYFLOAT price 1.5",
    "Q.ONCE set SET s v NX PX 6000000",
    "Q.ONCE increx INCREX ex BYINT 2 UBOUND 9",
    "Q.ONCE del DEL gone",
    "Q.ONCE getset GETSET s2 w",
    "Q.ONCE expire PEXPIREAT s2 4102444800000",
    "Q.ONCE rename RENAME {t}old {t}new",
    "Q.ONCE refused DECRBY seats 9",
    ...["SELECT 3", "Q.ONCE third INCR three", "SELECT 0"],
  ],
  logged: [
    "Q.ONCE move Q.TRANSACTION IF a ATLEAST 3 ADD a -3 ADD b 3",
    "Q.ONCE move3 Q.TRANSACTION PROTOCOL 3PC ADD a -4 ADD b 4",
  ],
  questions: [
    "MGET a b text big gone price s s2 ex {t}new seats",
    "PEXPIRETIME text",
    "PEXPIRETIME s",
    "SELECT 3",
    "GET three",
    "SELECT 0",
  ],
  sequel: { "INCRBY seats 3": "OUTOFBOUNDS", "INCRBY seats 2": "5", "Q.ONCE add DECRBY a 2": "IDEMPOTENCYMISMATCH" },
};

const second: Requests = {
  setup: [
    "MSET stock:a 10 stock:b 10 invoice 41",
    "Q.RULE SET stock: MIN 0 WARN BELOW 2 RETENTION 2d",
    "Q.RULE SET invoice ONLYUP",
    "Q.RULE SET use: MAX 50 EVERY year ZONE Europe/Berlin",
    "INCRBY use:a 3",
    "HSET hash z 1 a text m 2",
    "PEXPIREAT hash 4102444800000",
    "Q.HOLD late 1 ADD stock:a -1 ADD stock:b -1",
    "Q.HOLD sold 6000000 ADD stock:a -1",
    "Q.HOLD part 6000000 ADD stock:b -2",
    "Q.HOLD dropped 6000000 ADD stock:a -1",
    "Q.LOCK door 6000000",
  ],
  changes: [
    "Q.HOLD cart 6000000 OWNER ann ADD stock:a -2 ADD stock:b -3",
    "Q.HOLD unborn 6000000 ADD fresh 7",
    "Q.HOLD windowed 6000000 ADD use:a 7",
    "Q.ONCE hold Q.HOLD {h}once 6000000 ADD {h}counter 1",
    "Q.ONCE field HINCRBY hash z 5",
    "Q.ONCE fields HSET hash b 1",
    "Q.ONCE append APPEND log line",
    "Q.ONCE cas Q.CAS x 1 2",
    "Q.ONCE throttle CL.THROTTLE bucket 10 1 86400",
    "Q.ONCE lock Q.LOCK gate 6000000",
  ],
  logged: [
    "Q.ONCE settle Q.SETTLE sold",
    "Q.ONCE part Q.SETTLE part ADD stock:b -1",
    "Q.ONCE release Q.RELEASE dropped",
    "Q.ONCE script EVAL return(redis.call('INCR',KEYS[1])) 1 y",
  ],
  questions: [
    "MGET stock:a stock:b use:a log x y fresh",
    "Q.AVAILABLE stock:a stock:b",
    "HGETALL hash",
    "PEXPIRETIME hash",
    "PEXPIRETIME use:a",
    "Q.SETTLE sold",
    "Q.SETTLE dropped",
    "DECRBY stock:a 100",
    "INCRBY use:a 41",
    "DECR invoice",
  ],
  sequel: {
    "Q.SETTLE cart": ["SETTLED", "7", "6"],
    "Q.SETTLE late": ["LATE", "6", "5"],
    "Q.SETTLE unborn": ["SETTLED", "7"],
    "Q.SETTLE windowed": ["SETTLED", "10"],
  },
};

const third: Requests = {
  setup: [
    "SADD set x y",
    "ZADD board 1.5 ann -inf bob",
    `ZADD large ${Array.from({ length: 1_500 }, (_, at) => `${at % 7} member-${at}`).join(" ")}`,
    "Q.BOUND use:{acme}:tokens MAX 70 FROM 2020-05-17",
    "INCRBY use:{acme}:tokens 60",
    "Q.BOUND use:plain FROM 2020-08-03",
    "INCRBY use:moved{b} 1",
    "Q.BOUND use:moved{b} FROM 2020-03-09",
    "Q.GRANT credit forever 500",
  ],
  changes: ["Q.ONCE member ZINCRBY board 2 ann", "Q.ONCE join SADD set z"],
  logged: [
    `Q.ONCE grant Q.GRANT credit trial 50 EXPIRES ${Date.now() + 86_400_000}`,
    "Q.ONCE bound Q.BOUND limited MAX 9",
  ],
  questions: [
    "Q.GRANT credit forever 500",
    "Q.GRANT credit forever 501",
    "ZRANGE board 0 -1 WITHSCORES",
    "ZRANGE large 0 -1 WITHSCORES",
    "SMISMEMBER set x y z w",
    "PEXPIRETIME use:{acme}:tokens",
    "PEXPIRETIME use:moved{b}",
    "INCRBY use:{acme}:tokens 11",
    "Q.BOUND use:{acme}:tokens",
    "Q.BOUND use:plain",
  ],
  sequel: { "DECRBY credit 20": "530", "Q.REVOKE credit trial": ["1", "500", "50", "30", "0", "20", "0", "0"] },
};

const sets: Readonly<Record<Commit, readonly Requests[]>> = {
  f026acd: [first],
  "26efaf5e": [first, second],
  "5c64e61b": [first, second, third],
};

export function requestsOf(commit: Commit): Requests {
  const all = (name: Exclude<keyof Requests, "sequel">): readonly string[] =>
    sets[commit].flatMap((each) => each[name]);
  const sequel = Object.fromEntries(sets[commit].flatMap((each) => Object.entries(each.sequel)));
  return { setup: all("setup"), changes: all("changes"), logged: all("logged"), questions: all("questions"), sequel };
}
