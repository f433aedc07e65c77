//! Says which type something has, where a plain call or assignment would coerce it.

use std::marker::PhantomData;

/// Stands for exactly `T`.
pub struct Is<T: ?Sized>(PhantomData<T>);

pub fn of<T: ?Sized>(_: *const T) -> Is<T> {
    Is(PhantomData)
}

/// A value of any type, for code that is compiled and never run.
pub const fn any<T>() -> T {
    panic!("the checks are never run")
}

/// `callN` takes N arguments and a function that takes exactly these, and tells what it returns.
macro_rules! calls {
    ($($name:ident($($given:ident)*))*) => {$(
        pub fn $name<$($given,)* R>($(_: $given,)* _: impl FnOnce($($given),*) -> R) -> Is<R> {
            Is(PhantomData)
        }
    )*};
}

calls! {
    call0() call1(A) call2(A B) call3(A B C) call4(A B C D) call5(A B C D E) call6(A B C D E F) call7(A B C D E F G)
    call8(A B C D E F G H) call9(A B C D E F G H I)
}
