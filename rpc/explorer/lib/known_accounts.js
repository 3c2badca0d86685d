// Well-known accounts: development accounts and the keyless treasury accounts. Pages show their names, because a
// name reads better than an address; a test derives each of them again.

export const TREASURY = "5FYFdGewxvHN5CwSutfvE7KyYSqV5GTuf6xjna9RJquhXUVP";
export const POT = "5CKRLXzDZVFg7MhhYQb2fBXpr15T6nyqR6B4hH14DmdvA7e6";

const NAMES = new Map([
  ["5FA9nQDVg267DEd8m1ZypXLBnvN7SFxYwV7ndqSYGiN9TTpu", "//Alice"],
  ["5GoNkf6WdbxCFnPdAnYYQyCjAKPJgLNxXwPjwTh6DGg6gN3E", "//Bob"],
  ["5DbKjhNLpqX3zqZdNBc9BGb4fHU1cRBaDhJUskrvkwfraDi6", "//Charlie"],
  ["5ECTwv6cZ5nJQPk6tWfaTrEk8YH2L7X1VT4EL5Tx2ikfFwb7", "//Dave"],
  ["5Ck2miBfCe1JQ4cY3NDsXyBaD6EcsgiVmEFTWwqNSs25XDEq", "//Eve"],
  ["5E2BmpVFzYGd386XRCZ76cDePMB3sfbZp5ZKGUsrG1m6gomN", "//Ferdie"],
  ["5CZVL3m741qXnuYDpzJkVLsW4dcj8TJk8AYmt4TLukFjWmu3", "//Submitter"],
  ["5DWgEQe1ioFsizmfJBN18cVw6fpGhJg94pQVUAd99ciHSDK1", "//Solver"],
  ["5CjKknLLBYMsNDEMjMHY4zM81AxHUHmkMzZwzoQyGrLkm2yP", "//Verifier"],
  ["5HWRs4H7eRXHmh7EMuqErLNi9roZHqk4BqShhopJt8xRzqHK", "//Whistleblower"],
  [TREASURY, "treasury"],
  [POT, "jackpot pot"],
]);

export const nameOf = (account) => NAMES.get(account) ?? null;

/** Accounts whose names begin with a text, with or without the slashes. */
export function accountsNamed(text) {
  const wanted = text.trim().toLowerCase().replace(/^\/+/, "");
  const found = [...NAMES].filter(([, name]) => name.toLowerCase().replace(/^\/+/, "").startsWith(wanted));
  return wanted.length < 2 ? [] : found.map(([account, name]) => ({ kind: "account", id: account, label: name }));
}
