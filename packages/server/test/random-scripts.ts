/**
 * Small random scripts, for comparing Quipu with Redis. They keep away from what differs on purpose, or cannot be equal
 * (docs/reference/resp.md, Scripts): keys that are not in KEYS, the order of `pairs`, addresses in the text of tables, the length
 * of tables that get nil in the middle, the constant -0, which Lua takes for the constant 0 if a script has both.
 */
import type { Random } from "@quipu/core";

/** Numbers on both sides of the limits of int64, of doubles, and of `%.14g`. */
const numbers = (
  "0 1 2 3 -1 -2 7 10 16 255 256 0.5 -0.5 1.5 2.5 0.1 1e-5 123.456 1/3 1e14 99999999999999 123456789012345 1e15 -1e15 2^31 2^53 2^53+2 " +
  "9007199254740993 2^63 -2^63 9223372036854775807 1e19 1e100 5e-324 1.7976931348623157e308 1/0 -1/0 0x10 1e2 3.99 -3.99"
).split(" ");

const texts = [
  ...[
    "''",
    "'a'",
    "'abc'",
    "'hello world'",
    "'10'",
    "' 5 '",
    "'0x1F'",
    "'1e3'",
    "'-7'",
    "'3.70'",
    "'a.b'",
    "'key=value'",
    "'x,y,,z'",
  ],
  ...[
    "'\\0a\\255'",
    "'two\\nlines'",
    "'\\r'",
    "'%d'",
    "'(a(b)c)'",
    "'2024-01-15'",
    "'9223372036854775807'",
    "'inf'",
    "'OK'",
  ],
];

const patterns = [
  ...[
    "'a'",
    "'.'",
    "'%a+'",
    "'%d+'",
    "'(%w+)=(%w+)'",
    "'[^,]*'",
    "'[a-c]'",
    "'[%a_][%w_]*'",
    "'^%s*(.-)%s*$'",
    "'%b()'",
    "'()'",
    "''",
  ],
  ...[
    "'$'",
    "'^'",
    "'l+'",
    "'(l)(l)'",
    "'%1'",
    "'('",
    "'[a'",
    "'%'",
    "'a-b'",
    "'b?'",
    "'%f[%w]%w+'",
    "'[]a]'",
    "'[^%s]+'",
    "'(a*(.)%w(%s*))'",
  ],
  ...["'%z'", "'[%z\\1-\\31]'", "'%x%x'", "'.-'", "'(.)%1'", "'%.'", "'[a-]'", "'%w*$'"],
];

const formats =
  "%d %5d %-5d| %05d %+d %i %u %x %X %#x %o %c %e %.3e %f %.2f %.0f %10.3f %g %.3g %G %.14g %.17g %s %10s| %-10s| %.2s %q %% %y %5.1s %.20f".split(
    " ",
  );

/**
 * The commands that scripts call, each with the kinds of its arguments. k: key, n: number, s: text, f: field, e:
 * expiry.
 */
const commands = (
  "GET:k SET:ks SET:kn INCR:k DECR:k INCRBY:kn DECRBY:kn INCRBY:ks APPEND:ks STRLEN:k DEL:kk EXISTS:kkk MGET:kkk TYPE:k SETNX:kn GETSET:ks " +
  "GETDEL:k MSET:kskn MSETNX:ksks TTL:k PTTL:k PERSIST:k EXPIRE:ke PEXPIRE:ks SETEX:kes HGET:hf HSET:hfn HSET:hfnfs HINCRBY:hfn HDEL:hff HEXISTS:hf " +
  "HGETALL:h HKEYS:h HVALS:h HLEN:h HMGET:hfff HSETNX:hfn HMSET:hfs RENAME:kk RENAMENX:kk PING: PING:s ECHO:s GET: GET:kk INCR:h HGET:kf GETEX:k " +
  "NOSUCH:k SET:ksS SET:ksSe EXPIRE:keS TOUCH:kk UNLINK:k EXPIRETIME:k"
).split(" ");

const options = ["'NX'", "'XX'", "'GET'", "'KEEPTTL'", "'EX'", "'px'", "'GT'", "'LT'", "'FOO'"];

/** Without the address in memory. */
const textsOfTables =
  "local tostring = function(v) if type(v) == 'table' or type(v) == 'function' then return type(v) end return tostring(v) end";

type Kind = "number" | "text" | "table" | "truth" | "any" | "reply";

export class RandomScripts {
  readonly #random: Random;

  constructor(random: Random) {
    this.#random = random;
  }

  #one<Item>(items: readonly Item[]): Item {
    return items[this.#random.below(items.length)] as Item;
  }

  script(): string {
    const statements = Array.from({ length: this.#random.below(4) }, () => this.#statement());
    const results = Array.from({ length: 1 + this.#random.below(3) }, () => this.value("any", 3));
    return `${textsOfTables} local a, b, t = ${this.value("number", 1)}, ${this.value("text", 1)}, ${this.#list()} ${statements.join(" ")} return ${results.join(", ")}`;
  }

  /** A table without nil in it. */
  #list(): string {
    const items = Array.from({ length: this.#random.below(4) }, () => `${this.value("any", 2)} or 0`);
    return `{${items.join(", ")}}`;
  }

  #statement(): string {
    const value = (kind: Kind): string => this.value(kind, 2);
    return this.#one([
      () => `a = ${value("number")}`,
      () => `b = ${value("text")}`,
      () => `t = ${this.#list()}`,
      () => `t[#t + 1] = ${value("any")}`,
      () => `t.x = ${value("any")}`,
      () => `if ${value("any")} then a = ${value("number")} else b = ${value("text")} end`,
      () => `for i = 1, ${this.#random.below(5)} do a = a + i end`,
      () => `for i, v in ipairs(t) do b = b .. tostring(i) end`,
      () => `for w in (${value("text")}):gmatch(${this.#one(patterns)}) do b = b .. '<' .. w .. '>' end`,
      () => `table.insert(t, ${value("any")})`,
      () => `table.remove(t${this.#random.chance(1, 2) ? "" : `, ${value("number")}`})`,
      () => `table.sort(t${this.#random.chance(1, 2) ? "" : ", function(x, y) return x > y end"})`,
      () => this.#call(),
      () => `local ok, e = pcall(function() return ${value("any")} end) t = {ok, e}`,
    ])();
  }

  /** An expression that is mostly of this kind. */
  value(kind: Kind, depth: number): string {
    if (this.#random.chance(1, 25))
      return this.#one(["nil", "true", "false", "{}", "a", "b", "t", "t.x", "t[1]", "t.x.y", "unknown", "type"]);
    const sub = (of: Kind): string => this.value(of, depth - 1);
    switch (kind) {
      case "number":
        return depth <= 0 ? this.#one(["a", "#t", "#b", ...numbers]) : this.#number(sub);
      case "text":
        return depth <= 0 ? this.#one(["b", "ARGV[1]", "ARGV[2]", ...texts]) : this.#text(sub);
      case "table":
        return depth <= 0 ? this.#one(["t", "{}", "{1, 2, 3}", "{'b', 'a'}", "{1, nil, 3}"]) : this.#table(sub);
      case "truth":
        return depth <= 0 ? this.#one(["true", "false"]) : this.#truth(sub);
      case "reply":
        return this.#call();
      default:
        return this.value(this.#one(["number", "number", "text", "text", "text", "table", "truth", "reply"]), depth);
    }
  }

  #number(sub: (of: Kind) => string): string {
    const [n, s, t] = [() => sub("number"), () => sub("text"), () => sub("table")];
    return this.#one([
      () => `(${n()} ${this.#one(["+", "-", "*", "/", "%"])} ${n()})`,
      () => `(${s()} ${this.#one(["+", "*", "-"])} ${n()})`,
      () => `-${n()}`.replace(/^--/, "- -"),
      () => `tonumber(${s()})`,
      () => `tonumber(${s()}, ${this.#one(["10", "16", "2", "8", "36", "1"])})`,
      () => `#${s()}`,
      () => `#${t()}`,
      () => `math.${this.#one(["floor", "ceil", "abs", "sqrt"])}(${n()})`,
      () => `math.${this.#one(["max", "min", "fmod"])}(${n()}, ${n()})`,
      () => `math.modf(${n()})`,
      () => `(${s()}):byte(${n()})`,
      () =>
        `(${s()}):find(${this.#one(patterns)}${this.#random.chance(1, 3) ? `, ${n()}` : ""}${this.#random.chance(1, 9) ? ", 1, true" : ""})`,
      () => `select('#', ${n()}, ${s()})`,
      () => `select(${n()}, 1, 2, 3)`,
      () => `table.getn(${t()})`,
      () => `(${n()} or ${n()})`,
    ])();
  }

  #text(sub: (of: Kind) => string): string {
    const [n, s, t] = [() => sub("number"), () => sub("text"), () => sub("table")];
    return this.#one([
      () => `(${s()} .. ${this.#one([s, n])()})`,
      () => `tostring(${this.#one([n, s, () => sub("truth")])()})`,
      () => `string.format('${this.#one(formats)}', ${this.#one([n, n, s])()})`,
      () => `string.format('${this.#one(formats)}${this.#one(formats)}', ${n()}, ${s()})`,
      () => `(${s()}):sub(${n()}${this.#random.chance(1, 2) ? "" : `, ${n()}`})`,
      () => `(${s()}):${this.#one(["upper", "lower", "reverse", "len"])}()`,
      () => `(${s()}):rep(${this.#random.below(4)})`,
      () => `(${s()}):match(${this.#one(patterns)}${this.#random.chance(1, 4) ? `, ${n()}` : ""})`,
      () =>
        `(${s()}):gsub(${this.#one(patterns)}, ${this.#one(["'<%0>'", "'%1'", "''", "'%'", "'%%'", "'%2'", "string.upper", "{a = 'A', l = 5}", "function(x) return x end"])}${this.#random.chance(1, 4) ? `, ${n()}` : ""})`,
      () => `table.concat(${t()}${this.#random.chance(1, 2) ? "" : `, ${s()}`})`,
      () => `type(${sub("any")})`,
      () => `string.char(${n()})`,
    ])();
  }

  #table(sub: (of: Kind) => string): string {
    return this.#one([
      () => `{${sub("any")}, ${sub("any")}}`,
      () => `{${sub("any")}}`,
      () => `{${sub("number")}, ${sub("number")}, ${sub("number")}}`,
      () => `{ok = ${sub("text")}}`,
      () => `{err = ${sub("text")}}`,
      () => `{x = ${sub("any")}, ${sub("any")}}`,
      () => `{unpack(${sub("table")})}`,
      () => `{pcall(function() return ${sub("any")} end)}`,
      () => `{pcall(error, (${sub("any")}))}`,
      () => `{(${sub("text")}):byte(1, -1)}`,
      () => `redis.${this.#one(["error", "status"])}_reply(${sub("text")})`,
      () => `redis.pcall('MGET', KEYS[1], KEYS[5], KEYS[2])`,
    ])();
  }

  #truth(sub: (of: Kind) => string): string {
    const same = this.#one<Kind>(["number", "text", "any"]);
    return this.#one([
      () => `(${sub(same)} ${this.#one(["==", "~=", "<", "<=", ">", ">="])} ${sub(same)})`,
      () => `not ${sub("any")}`,
      () => `(${sub("any")} and ${sub("any")})`,
      () => `(${sub("any")} or ${sub("any")})`,
      () => `rawequal(${sub("any")}, ${sub("any")})`,
    ])();
  }

  #call(): string {
    const [name = "", kinds = ""] = this.#one(commands).split(":");
    const words = [...kinds].map((kind) => {
      switch (kind) {
        case "k":
          return `KEYS[${1 + this.#random.below(5)}]`;
        case "h":
          return "KEYS[6]";
        case "f":
          return this.#one(["'one'", "'two'", "'zero'"]);
        case "n":
          return this.value("number", this.#random.below(2));
        case "e":
          return this.#one(["100", "'50'", "0", "-1", "1.5", "'x'", "nil"]);
        case "S":
          return this.#one(options);
        default:
          return this.value("text", this.#random.below(2));
      }
    });
    return `redis.${this.#random.chance(4, 5) ? "pcall" : "call"}(${[`'${name}'`, ...words].join(", ")})`;
  }
}
