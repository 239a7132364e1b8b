// These are the parts of Node.js that the examples use. @types/node needs a newer compiler than the
// one in Debian, which the tests use.

declare const console: Record<'log' | 'warn' | 'error', (...values: unknown[]) => void>;
declare const crypto: { randomUUID(): string };
declare const process: { env: Record<string, string | undefined> };
declare const require: { (name: string): any; main: unknown };

declare class URLSearchParams {
  constructor(query: string);
  get(name: string): string | null;
  getAll(name: string): string[];
}

declare class AbortSignal {
  static timeout(milliseconds: number): AbortSignal;
}

declare function fetch(
  url: string,
  options?: {
    method?: string;
    redirect?: 'error' | 'follow' | 'manual';
    signal?: AbortSignal;
    headers?: Record<string, string>;
    body?: string;
  },
): Promise<{ ok: boolean; json(): Promise<any> }>;

declare module 'node:http' {
  interface IncomingMessage extends AsyncIterable<Uint8Array> {
    method?: string;
    url?: string;
  }

  interface ServerResponse {
    setHeader(name: string, value: string): this;
    writeHead(status: number): this;
    end(body: string): this;
  }

  function createServer(
    handle: (request: IncomingMessage, response: ServerResponse) => void,
  ): { listen(port: number, host: string): void };
}

declare module 'node:sqlite' {
  type Value = null | number | bigint | string | Uint8Array;

  class DatabaseSync {
    constructor(path: string);
    exec(sql: string): void;
    prepare(sql: string): {
      run(...values: (Value | Record<string, Value>)[]): void;
      all(...values: Value[]): Record<string, Value>[];
    };
  }
}

declare module 'node:stream/consumers' {
  function text(stream: AsyncIterable<Uint8Array>): Promise<string>;
}

declare module 'node:timers/promises' {
  function setTimeout(milliseconds: number): Promise<void>;
}
