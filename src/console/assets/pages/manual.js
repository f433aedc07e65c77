// A page of the manual that is in the server's binary.

import { h, html } from '../vendor/preact.js';
import { useApi } from '../api.js';
import { Asked, Manual } from '../parts.js';

/** @typedef {string | { tag: string, topic?: string, children: Part[] }} Part */

/** @param {Part} part @returns {unknown} */
function shown(part) {
  if (typeof part === 'string') return part;
  const children = part.children.map(shown);
  if (part.topic) return html`<${Manual} topic=${part.topic}>${children}<//>`;
  if (part.tag === 'table') return html`<div class="scroll" tabindex="0" role="group" aria-label="Table"><table><tbody>${children}</tbody></table></div>`;
  return h(part.tag, null, children);
}

/** @param {{ topic: string }} props */
function Topic({ topic }) {
  /** @param {{ content: Part[] }} it */
  const show = it => html`<article class="card manual">${it.content.map(shown)}</article>`;
  return html`<${Asked} for=${useApi('manual', { topic }, 0)}>${show}<//>`;
}

/** @param {import('../types.js').PageProps} props */
export default ({ rest }) => html`<${Topic} key=${rest} topic=${rest.slice(1) || 'index'} />`;
