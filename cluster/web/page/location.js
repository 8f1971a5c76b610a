// The URL's hash, such as "#dead?handler=mail". It names the page and holds its filter, the *query*.

export function hashOf(name, query = {}) {
  const text = new URLSearchParams(Object.entries(query).filter(([, value]) => value)).toString();
  return `#${name}${text ? `?${text}` : ""}`;
}

export function parseHash(hash) {
  const [name, ...query] = hash.slice(1).split("?");
  return { name, query: Object.fromEntries(new URLSearchParams(query.join("?"))) };
}

// Shows a page, and loads it again if it is already shown.
export function navigate(name, query) {
  const hash = hashOf(name, query);
  if (hash === location.hash) dispatchEvent(new HashChangeEvent("hashchange"));
  else location.hash = hash;
}
