// Requests to the server. The token of a login stays in this tab, and no browser sends it by itself.

import { useLayoutEffect, useState } from './vendor/preact.js';

const PATIENCE_MS = 30000;

export function setToken(token) {
  if (token) sessionStorage.setItem('token', token);
  else sessionStorage.removeItem('token');
  dispatchEvent(new Event('login'));
}

async function call(url, options, headers = {}, patience = PATIENCE_MS) {
  const token = sessionStorage.getItem('token');
  if (token) headers.Authorization = `Bearer ${token}`;
  const response = await fetch(`api/${url}`, { ...options, headers, signal: AbortSignal.timeout(patience) }).catch(() => {
    throw new Error(`The server does not answer.${options.method ? ' The change may or may not have been made.' : ''}`);
  });
  const body = await response.json().catch(() => null);
  if (response.ok && body) return body;
  if (response.status === 401 && token) setToken(null);
  throw Object.assign(new Error(body?.error ?? `The server answers with status ${response.status}.`), { status: response.status });
}

export const get = (name, query = {}, patience = PATIENCE_MS) => call(`${name}?${new URLSearchParams(query)}`, {}, {}, patience);
export const post = (name, body = {}, patience = PATIENCE_MS) =>
  call(name, { method: 'POST', body: JSON.stringify(body) }, { 'Content-Type': 'application/json' }, patience);

/**
 * Calls `ask` with its last result, again `every` ms after each answer (0: once), and at once when `key` changes.
 * A hidden tab asks nothing. Old data outlive a server that is away, but not a refusal.
 */
export function usePoll(ask, key, every) {
  const [state, setState] = useState({});
  const [round, setRound] = useState(0);
  useLayoutEffect(() => {
    let timer, isOver, data = state.data;
    const step = async () => {
      if (document.hidden) return document.addEventListener('visibilitychange', step, { once: true });
      let error;
      try {
        data = await ask(data);
      } catch (caught) {
        error = caught;
        if (error.status < 500) data = undefined;
      }
      if (isOver) return;
      setState({ data, error });
      if (every) timer = setTimeout(step, every);
    };
    step();
    return () => {
      isOver = true;
      clearTimeout(timer);
      document.removeEventListener('visibilitychange', step);
    };
  }, [key, every, round]);
  return { ...state, reload: () => setRound(it => it + 1) };
}

export const useApi = (name, query = {}, every = 2000) => usePoll(() => get(name, query), JSON.stringify([name, query]), every);
