// A path as links to its ancestors, and a button that copies it.

import { html, useState } from '../vendor/preact.js';
import { plain } from '../format.js';

/** @param {{ path: string }} props */
function Copy({ path }) {
  const [said, setSaid] = useState('Copy path');
  /** @param {ClipboardEvent} event */
  const fill = event => {
    event.clipboardData?.setData('text/plain', path);
    event.preventDefault();
  };
  // `navigator.clipboard` is missing on plain HTTP.
  const copy = () => {
    document.addEventListener('copy', fill);
    setSaid(document.execCommand('copy') ? 'Copied' : 'The browser refuses');
    document.removeEventListener('copy', fill);
  };
  return html`<button onClick=${copy}>${said}</button>`;
}

/** @param {{ path: string, urlOf: (path: string) => string }} props */
export function Crumbs({ path, urlOf }) {
  const names = path.split('/').filter(Boolean);
  return html`
    <nav class="crumbs mono" aria-label="Path">
      <a href=${urlOf('/')}>root</a>
      ${names.map((name, at) => html`<span>/</span><a href=${urlOf(`/${names.slice(0, at + 1).join('/')}`)}>${plain(name)}</a>`)}
      <${Copy} key=${path} path=${path} />
    </nav>`;
}
