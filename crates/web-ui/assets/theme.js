"use strict";
// Applies the selected theme to the pages that are rendered without a user, such as the sign-in page.
{
  const [, theme] = document.cookie.match(/(?:^|; )theme=(light|dark)(?:;|$)/) ?? [];
  if (theme) document.documentElement.dataset.theme = theme;
}
