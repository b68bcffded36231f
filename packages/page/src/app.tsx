/** The frame of the page: the signed-in user, the search field, and the view that the URL selects. */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { CounterView } from "./counter-view.tsx";
import { CustomerView } from "./customer-view.tsx";
import { Dialogs } from "./dialogs.tsx";
import { watch } from "./event-stream.ts";
import { clock, counterLink, linkedCounter, linkedPrefix, type PrefixRoute, prefixLink, reachable } from "./format.ts";
import { Health } from "./health.tsx";
import { HoldsView } from "./holds.tsx";
import { KeysView } from "./keys-view.tsx";
import { NodesView } from "./nodes-view.tsx";
import type { Overview, UserSection } from "./overview.ts";
import { OverviewView } from "./overview-view.tsx";
import { Breadcrumbs } from "./parts.tsx";
import { RulesView } from "./rules-view.tsx";
import { hasToken, rememberToken, RequestFailed } from "./server.ts";

interface Connection {
  /** Sections arrive one by one. */
  readonly overview: Partial<Overview>;
  /** Changes whenever the shown counter changes. */
  readonly counterNews: unknown;
  readonly problem: Error | undefined;
  /** The time since which the node has not answered. Undefined while it answers. */
  readonly lostAtMs: number | undefined;
}

const nothing: Connection = { overview: {}, counterNews: undefined, problem: undefined, lostAtMs: undefined };

/** Returns the current fragment of the URL, and renders again when it changes. */
function useHash(): string {
  const [hash, setHash] = useState(location.hash);
  useEffect(() => {
    const read = (): void => {
      setHash(location.hash);
      window.scrollTo(0, 0);
    };
    window.addEventListener("hashchange", read);
    return () => window.removeEventListener("hashchange", read);
  }, []);
  return hash;
}

/**
 * Subscribes to everything that the page shows, over one connection, because a browser allows only six to one server.
 * Changing `attempt` reconnects.
 */
function useOverview(shown: ReturnType<typeof linkedCounter>, attempt: number): Connection {
  const query = shown && `?database=${shown.database}&counter=${encodeURIComponent(shown.name)}`;
  const [connection, setConnection] = useState(nothing);
  useEffect(
    () =>
      watch(`/v1/overview${query ?? ""}`, {
        onEvent: (name, data) =>
          setConnection((now) =>
            name === "counter"
              ? { ...now, counterNews: data }
              : { ...now, overview: { ...now.overview, [name]: data } },
          ),
        onProblem: (problem) =>
          setConnection((now) => {
            if (now.problem === problem) return now;
            return { ...now, problem, lostAtMs: problem === undefined ? undefined : (now.lostAtMs ?? Date.now()) };
          }),
      }),
    [query, attempt],
  );
  return connection;
}

export function App(): JSX.Element {
  const [attempt, setAttempt] = useState(0);
  const hash = useHash();
  const [counter, customer] = [linkedCounter(hash), linkedCounter(hash, "customer")];
  const [route, view] = [linkedPrefix(hash), viewOf(hash)];
  const { overview, counterNews, problem, lostAtMs } = useOverview(counter, attempt);
  const { user, health, cluster } = overview;
  const signIn = (token: string | undefined): void => {
    rememberToken(token);
    setAttempt((count) => count + 1);
  };
  const isRefused = problem instanceof RequestFailed && problem.code === "UNAUTHENTICATED";
  useEffect(() => {
    const mark = problem !== undefined ? "? " : health === undefined || health.level === "good" ? "" : "! ";
    document.title = `${mark}${cluster === undefined ? "Quipu" : `${cluster.name} – Quipu`}`;
  }, [problem, health?.level, cluster?.name]);
  return (
    <>
      <header class="top">
        <a href="#/" class="brand">
          Quipu
        </a>
        {user !== undefined && !isRefused && <Tabs route={route} shown={view} />}
        {user !== undefined && !isRefused && <Search />}
        {hasToken() && !isRefused && (
          <button type="button" class="quiet" onClick={() => signIn(undefined)}>
            Sign out{user === undefined ? "" : ` ${user.name}`}
          </button>
        )}
      </header>
      <main tabIndex={-1}>
        {isRefused ? (
          <SignIn problem={hasToken() ? problem.message : undefined} onToken={signIn} />
        ) : (
          <>
            {problem !== undefined && <Lost problem={problem} sinceMs={lostAtMs} overview={overview} />}
            <div class={problem === undefined ? "view" : "view stale"}>
              <Dialogs>
                {view === "overview" ? (
                  <OverviewView overview={overview} />
                ) : (
                  <>
                    {health !== undefined && health.level !== "good" && <Health health={health} isBeside />}
                    {counter && <CounterView key={hash} {...counter} overview={overview} news={counterNews} />}
                    {customer && user && (
                      <CustomerView key={`${user.name} ${hash}`} {...customer} {...{ overview, user }} />
                    )}
                    {route && user && (
                      <PrefixView key={`${user.name} ${route.database} ${route.prefix}`} {...{ route, user }} />
                    )}
                    {view === "holds" && <HoldsView overview={overview} />}
                    {view === "nodes" && <NodesView overview={overview} />}
                  </>
                )}
              </Dialogs>
            </div>
          </>
        )}
      </main>
    </>
  );
}

const viewNames = {
  overview: "Overview",
  keys: "Keys",
  limits: "Limits",
  rules: "Rules",
  holds: "Holds",
  nodes: "Nodes",
} as const;

type View = keyof typeof viewNames;

/** Returns the view that a URL fragment names. Undefined for a counter or a customer, which have no tab. */
function viewOf(hash: string): View | undefined {
  if ((linkedCounter(hash) ?? linkedCounter(hash, "customer")) !== undefined) return undefined;
  return linkedPrefix(hash)?.view ?? (["holds", "nodes"] as const).find((view) => hash === `#/${view}`) ?? "overview";
}

/** The links to the views. Those of keys keep the chosen prefix. */
function Tabs({
  route,
  shown,
}: {
  readonly route: PrefixRoute | undefined;
  readonly shown: View | undefined;
}): JSX.Element {
  const linkOf = (view: View): string => {
    if (view === "overview") return "#/";
    return view === "holds" || view === "nodes" ? `#/${view}` : prefixLink({ database: 0, prefix: "", ...route, view });
  };
  return (
    <nav class="tabs" aria-label="Views">
      {(Object.keys(viewNames) as View[]).map((view) => (
        <a key={view} href={linkOf(view)} aria-current={view === shown && "page"}>
          {viewNames[view]}
        </a>
      ))}
    </nav>
  );
}

function PrefixView({ route, user }: { readonly route: PrefixRoute; readonly user: UserSection }): JSX.Element {
  const open = (event: SubmitEvent): void => {
    event.preventDefault();
    const { prefix, database } = Object.fromEntries(new FormData(event.currentTarget as HTMLFormElement));
    if (typeof prefix === "string") location.hash = prefixLink({ ...route, prefix, database: Number(database) });
  };
  return (
    <>
      <Breadcrumbs route={route} />
      <h1>{viewNames[route.view]}</h1>
      <form class="filter" onSubmit={open}>
        <label>
          <span class="note">Prefix</span>
          <input name="prefix" defaultValue={route.prefix} autocomplete="off" autocapitalize="off" />
        </label>
        <label>
          <span class="note">Database</span>
          <input name="database" type="number" min={0} max={15} defaultValue={String(route.database)} />
        </label>
        <button type="submit">Show</button>
      </form>
      {route.view === "rules" ? <RulesView route={route} user={user} /> : <KeysView route={route} />}
    </>
  );
}

function Search(): JSX.Element {
  const open = (event: SubmitEvent): void => {
    event.preventDefault();
    const key = new FormData(event.currentTarget as HTMLFormElement).get("key");
    if (typeof key === "string" && key !== "") location.hash = counterLink(0, key);
  };
  return (
    <form role="search" onSubmit={open}>
      <input
        type="search"
        name="key"
        placeholder="Customer or counter"
        aria-label="Customer or counter name"
        autocomplete="off"
      />
    </form>
  );
}

function SignIn({
  problem,
  onToken,
}: {
  readonly problem: string | undefined;
  readonly onToken: (token: string) => void;
}): JSX.Element {
  const send = (event: SubmitEvent): void => {
    event.preventDefault();
    const token = new FormData(event.currentTarget as HTMLFormElement).get("token");
    if (typeof token === "string" && token !== "") onToken(token.trim());
  };
  return (
    <form class="sign-in" onSubmit={send}>
      <h1>Sign in</h1>
      <label for="token">Token</label>
      <input id="token" name="token" type="password" autocomplete="current-password" required autofocus />
      {problem !== undefined && <p role="alert">This token was rejected: {problem}.</p>}
      <button type="submit">Sign in</button>
      <p class="note">
        The admin token is in the file set by <code>--admin-secret-file</code> on the server. For other users,{" "}
        <code>quipu user add</code> prints a token. Your token is stored only in this tab.
      </p>
    </form>
  );
}

function Lost({
  problem,
  sinceMs,
  overview: { cluster },
}: {
  readonly problem: Error;
  readonly sinceMs: number | undefined;
  readonly overview: Partial<Overview>;
}): JSX.Element {
  const others = (cluster?.nodes ?? []).filter(
    ({ name, http, isReachable }) => name !== cluster?.name && isReachable && http,
  );
  return (
    <div class="lost" role="alert">
      <p>
        This node is not responding{sinceMs === undefined ? "" : ` (since ${clock(sinceMs)})`}. Retrying every second.
        {problem instanceof RequestFailed ? ` Last error: ${problem.message}.` : ""}
      </p>
      {others.length > 0 && (
        <p>
          Open another node:{" "}
          {others.map(({ name, http }) => (
            <a key={name} href={addressOf(http)}>
              {name}
            </a>
          ))}
        </p>
      )}
    </div>
  );
}

function addressOf(http: { readonly host: string; readonly port: number } | null): string {
  if (http === null) return "#/";
  const host = reachable(http.host);
  return `${location.protocol}//${host.includes(":") ? `[${host}]` : host}:${http.port}/`;
}
